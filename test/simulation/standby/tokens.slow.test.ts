import { expect, test } from 'vitest'
import { NUMBERS_PER_CLUSTER } from '../../../src/base/protocol/limits.ts'
import { ALL_KEYS, call, inAllGroups, infoOf } from '../../../src/layers/moments/cluster.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { startPair } from './fixture.ts'

test('tokens rise after a source that was ahead of the date, and wrote no keys', async () => {
  const { east, west, world, source, target, copy, run } = await startPair('locks only')
  /** Uses up numbers without a change of a key, as locks do. */
  const skipTo = (counter: number) => {
    const { id } = infoOf(source)
    const operation = { type: 'begin-restore', source: id, prefix: ALL_KEYS, counter } as const
    return run(inAllGroups(source, (group) => call(source, { kind: 'mutate', group, operation })))
  }
  await skipTo(3 * NUMBERS_PER_CLUSTER)
  await copy()
  world.follow(east, west)
  await world.run(2_000)
  await skipTo(3.5 * NUMBERS_PER_CLUSTER)
  await world.run(11_000)
  const { token } = await run(source.kv.lock('lock'))
  await run(promote(target))
  expect((await run(target.kv.lock('lock'))).token).toBeGreaterThan(token)
})
