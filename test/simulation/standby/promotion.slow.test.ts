import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { CURSOR_KEY } from '../../../src/base/protocol/backup/standby.ts'
import { errorOf, failure } from '../../../src/base/protocol/errors.ts'
import type { Invocation } from '../../../src/cli/result.ts'
import type { SettingValues } from '../../../src/cli/settings.ts'
import { rejoinHooks } from '../../../src/cli/standby/follow.ts'
import type { Cluster } from '../../../src/layers/moments/cluster.ts'
import { queue } from '../../../src/layers/queue/index.ts'
import type { Progress } from '../../../src/layers/sealed-cluster/align.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { type FollowEvent, follow } from '../../../src/layers/standby/follow.ts'
import { toArray } from '../../support/files/workload.ts'
import { temporaryDirectory } from '../../support/storage/layouts.ts'
import { momentOf, restoreToMoment } from '../backup/moment-fixture.ts'
import { numbered } from '../redis/connection.ts'
import { dropHistory, ELEMENTS, putsOf, startPair } from './fixture.ts'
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

test('a job whose attempt has failed with the same error does not seem to run', async () => {
  const { east, world, source, target, copy, run } = await startPair('same error')
  const id = await run(queue(source.kv, 'mail').add('hello'))
  const write = (kind: string, value: string) =>
    run(source.kv.put(`queue/{mail}/${kind}/${id}`, value))
  await write('error', 'refused')
  await write('tries', '2')
  await copy()
  await write('error', 'refused')
  dropHistory(east)
  await world.run(1_000)
  expect(await copy()).toContainEqual({ type: 'aligning', why: 'compacted' })
  await run(promote(target))
  const jobs = await run(toArray(queue(target.kv, 'mail').pendingJobs()))
  expect(jobs).toMatchObject([{ state: 'waiting', attempts: 2 }])
})

test('a restore of some keys does not split a transaction that was copied', async () => {
  const { source, target, copy, run } = await startPair('partial restore')
  await run(source.kv.put('in/a', 'old'))
  await copy()
  const at = await run(momentOf(target.kv))
  await run(source.kv.batch(['in/a', 'out'].map((put) => ({ put, value: 'new' }))))
  await copy()
  await run(promote(target))
  const restored = run(restoreToMoment(target.kv, { at, prefix: 'in/' }))
  await expect(restored).rejects.toThrow('--split-transactions')
  expect(await run(target.kv.getMany(['in/a', 'out']))).toEqual(['new', 'new'])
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

/** Runs a command with `--yes`. The target is promoted once the copier has reached that point. */
function followUntil(
  point: 'sealed' | 'aligning' | 'moment',
  from: Cluster,
  to: Cluster,
  flags = {}
) {
  const values: SettingValues = new Map(Object.entries({ yes: true, ...flags }))
  const hooks = rejoinHooks({ values } as Invocation, from, to, () => {})
  let promoting: Promise<unknown> | undefined
  const reach = (type: string) => {
    if (type === point) promoting ??= promote(to)
    return promoting
  }
  const rejoin = { ...hooks, saveUnsent: async () => void (await reach('sealed')) }
  return follow(from, to, { rejoin, onEvent: ({ type }) => void reach(type) }).then(() => promoting)
}

test.each(['sealed', 'aligning'] as const)(
  'a restart does not revert the promotion of an old source that was %s',
  async (point) => {
    const { source, target, copy, run } = await startPair('restarted rejoin')
    await run(source.kv.put('a', '1'))
    await copy()
    await run(promote(target))
    await run(followUntil(point, target, source))
    const restarted = followUntil(point, target, source, { unsent: 'another' })
    await expect(run(restarted)).rejects.toThrow('--promotion 1"')
    await run(source.kv.put('a', '2'))
    await run(followUntil('moment', target, source, { promotion: 1 }))
    expect(await run(source.kv.get('a'))).toBe('1')
    expect(await run(source.kv.get(CURSOR_KEY))).toBeUndefined()
  }
)

test('--yes ends a rehearsal, unless the promotion has ended the same command', async () => {
  const { source, target, copy, run } = await startPair('restarted rehearsal')
  await run(source.kv.put('a', '1'))
  await copy()
  await run(promote(target))
  const start = (flags = {}) =>
    run(followUntil('moment', source, target, { afterRehearsal: true, ...flags }))
  await start()
  await run(promote(target))
  await expect(start({ unsent: 'another' })).rejects.toThrow('--promotion 2"')
  await run(target.kv.put('a', '2'))
  await start({ promotion: 2 })
  await expect(start({ promotion: 2 })).rejects.toThrow('--promotion 3"')
})

test('a script can repeat a rehearsal, but does not revert a real promotion', async () => {
  const { source, target, copy, run, world } = await startPair('repeated rehearsal')
  await copy()
  const values: SettingValues = new Map(Object.entries({ afterRehearsal: true, yes: true }))
  const startCopier = (onEvent?: (event: FollowEvent) => void) => {
    const hooks = rejoinHooks({ values } as Invocation, source, target, () => {})
    return follow(source, target, { rejoin: { ...hooks, saveUnsent: async () => {} }, onEvent })
  }
  for (const isRehearsal of [true, true, false]) {
    const seen = new Set<string>()
    world.spawn(startCopier(({ type }) => seen.add(type)))
    await world.until(() => seen.has('moment'))
    await run(promote(target, { isRehearsal }))
  }
  await expect(run(startCopier())).rejects.toThrow('--promotion 3"')
})

test.each(['has ended', 'still runs'])(
  'a copier without --yes starts after one with it that %s',
  async (state) => {
    const { source, target, copy, run, world } = await startPair('replaced copier')
    await run(source.kv.put('a', '1'))
    await copy()
    const flags = { afterRehearsal: true }
    const values: SettingValues = new Map(Object.entries({ ...flags, yes: true }))
    const rejoin = rejoinHooks({ values } as Invocation, source, target, () => {})
    const ended = new AbortController()
    const first = follow(source, { ...target, signal: ended.signal }, { rejoin }).catch(String)
    await world.run(3_000)
    if (state === 'has ended') ended.abort(new Error('Ctrl-C'))
    const second = follow(source, target)
    await world.run(10_000)
    await run(Promise.all([promote(target), first, second]))
    const restarted = run(followUntil('moment', source, target, flags))
    if (state === 'has ended') await restarted
    else await expect(restarted).rejects.toThrow('--promotion 1"')
  }
)
