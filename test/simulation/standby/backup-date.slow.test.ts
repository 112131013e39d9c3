import { expect, test } from 'vitest'
import { presentOf } from '../../../src/layers/moments/cluster.ts'
import { readRole } from '../../../src/layers/moments/seals.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { readerOf } from '../../support/backup/fixture.ts'
import { FULL_HISTORY } from '../faults/history.ts'
import { backUp, startPair } from './fixture.ts'

test('a backup has the date of the data that the standby has copied', async () => {
  const { world, source, target, copy, run } = await startPair('stale', { history: FULL_HISTORY })
  const dateOf = async (stamp?: number) =>
    (await readerOf((await run(backUp(target, { stamp }))).file)).header.time
  await run(source.kv.put('a', '1'))
  await copy()
  await world.run(5_000)
  const time = (await run(readRole(target))).cursor?.time ?? 0
  const stamp = await run(presentOf(target))
  expect(await dateOf()).toBe(time)
  await run(promote(target))
  expect(await dateOf(stamp)).toBe(time)
  expect(await dateOf()).toBeGreaterThan(time + 5_000)
})
