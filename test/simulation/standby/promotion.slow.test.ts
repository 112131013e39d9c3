import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { errorOf, failure } from '../../../src/base/protocol/errors.ts'
import type { Invocation } from '../../../src/cli/result.ts'
import type { SettingValues } from '../../../src/cli/settings.ts'
import { rejoinHooks } from '../../../src/cli/standby/follow.ts'
import type { Cluster } from '../../../src/layers/moments/cluster.ts'
import type { Progress } from '../../../src/layers/sealed-cluster/align.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { follow } from '../../../src/layers/standby/follow.ts'
import { temporaryDirectory } from '../../support/storage/layouts.ts'
import { numbered } from '../redis/connection.ts'
import { ELEMENTS, putsOf, startPair } from './fixture.ts'
import { checkMoments, ORDERED } from './moments.ts'
import { cursorOf } from './sites.ts'

const UNCHANGED = 400

test.each([
  ['the changed keys', 'plain', 10],
  ['the partition of a changed hash tag', `${ORDERED}first`, UNCHANGED / 2]
])('the promotion of an incomplete standby compares only %s', async (_, changed, keysMax) => {
  const shape = [{ partitions: 4 }, { partitions: 1 }] as const
  const { east, west, world, source, target, copy, run, redis } = await startPair(
    'return',
    ...shape
  )
  const { kv } = source
  await run(kv.batch(putsOf([changed, 'deleted', ...numbered('key', UNCHANGED)], 'old')))
  await run(kv.put(`${ORDERED}second`, 'old'))
  redis(east).run(['rpush', 'list', ...ELEMENTS])
  await copy()
  redis(east).pipeline(['lset list 5 new', 'rename list renamed'])
  await run(kv.batch([{ put: changed, value: 'new' }, { delete: 'deleted' }]))
  await run(kv.batch(putsOf(numbered('{added}', 100), 'new')))
  const copier = world.follow(east, west, { writesMax: 4 })
  await world.until(() => (cursorOf(west)?.pieces ?? 0) > 2)
  copier.kill()
  expect(await run(target.kv.get(changed))).toBe('new')
  const reports: Progress[] = []
  await run(promote(target, { onProgress: (progress) => reports.push(progress) }))
  expect(await run(target.kv.get(changed))).toBe('old')
  expect(reports.at(-1)?.keys).toBeLessThan(keysMax)
  await world.run(200)
  expect(checkMoments(east, west)).toBeGreaterThan(1)
})

test('a rejoin accepts the file of its own earlier attempt, but no other', async () => {
  const { source, target, copy, run } = await startPair('second attempt')
  await run(source.kv.put('a', '1'))
  await copy()
  const divergence = { since: (await run(promote(target))).promotion?.stamp, ownUsers: [] }
  const unsent = join(temporaryDirectory(), 'unsent.jsonl')
  const values: SettingValues = new Map(Object.entries({ unsent, yes: true }))
  const startCommand = () => rejoinHooks({ values } as Invocation, target, source, () => {})
  const first = startCommand()
  await first.confirm(divergence)
  writeFileSync(unsent, '')
  await expect(first.confirm(divergence)).resolves.toBeUndefined()
  await expect(startCommand().confirm(divergence)).rejects.toThrow('is in use')
})

test.each(['fails', 'continues'])('a promotion ends a rejoin that then %s', async (next) => {
  const { source, target, copy, run } = await startPair('promoted again')
  await run(source.kv.put('a', '1'))
  await copy()
  await run(promote(target))
  let attempts = 0
  const rejoin = {
    confirm: () => Promise.resolve(expect(++attempts).toBe(1)),
    async saveUnsent() {
      await promote(source)
      if (next === 'fails') throw errorOf(failure('unavailable', 'the source is unreachable'))
    }
  }
  expect(await run(follow(target, source, { rejoin }))).toBe('promoted')
  await run(source.kv.put('a', '2'))
})

/** The hooks of a command with `--yes`. Instead of saving its changes, the target is promoted. */
function promotedDuringRejoin(source: Cluster, target: Cluster, flags: object) {
  const values: SettingValues = new Map(Object.entries({ yes: true, ...flags }))
  const hooks = rejoinHooks({ values } as Invocation, source, target, () => {})
  return { rejoin: { ...hooks, saveUnsent: async () => void (await promote(target)) } }
}

test('--yes does not revert the promotion of an old source that had begun to follow', async () => {
  const { source, target, copy, run } = await startPair('restarted rejoin')
  await run(source.kv.put('a', '1'))
  await copy()
  await run(promote(target))
  const start = (flags = {}) =>
    run(follow(target, source, promotedDuringRejoin(target, source, flags)))
  expect(await start()).toBe('promoted')
  await expect(start()).rejects.toThrow('add --yes --promotion 1')
  await run(source.kv.put('a', '2'))
  expect(await start({ promotion: 1 })).toBe('promoted')
})

test('the consent to end a rehearsal does not hold for the next promotion', async () => {
  const { source, target, copy, run } = await startPair('restarted rehearsal')
  await run(source.kv.put('a', '1'))
  await copy()
  await run(promote(target))
  const flags = { afterRehearsal: true, promotion: 1 }
  const start = () => run(follow(source, target, promotedDuringRejoin(source, target, flags)))
  expect(await start()).toBe('promoted')
  await expect(start()).rejects.toThrow('add --yes --promotion 2')
  await run(target.kv.put('a', '2'))
})
