import { expect, test } from 'vitest'
import { BACKUP_LEASE_MS } from '../../../src/base/protocol/backup/operation.ts'
import { call, FIRST_GROUP } from '../../../src/layers/moments/cluster.ts'
import { readRole } from '../../../src/layers/moments/seals.ts'
import { holdMoment, releaseMoments } from '../../../src/layers/sealed-cluster/held-moment.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { follow } from '../../../src/layers/standby/follow.ts'
import { lowBytesOf, setFreeBytes } from '../faults/disk-space.ts'
import { numbered } from '../redis/connection.ts'
import { dropHistory, ELEMENTS, putsOf, startPair } from './fixture.ts'
import { checkMoments } from './moments.ts'
import { cursorOf, type Site } from './sites.ts'

const KEYS = [...numbered('key', 40), 'long'.repeat(1_024)]
const rejoin = { confirm: () => Promise.resolve(), saveUnsent: () => Promise.resolve() }

const backupsOf = ({ cluster }: Site) =>
  cluster.nodes[0]?.server?.nodeReplicas.get(FIRST_GROUP)?.state.backups.all ?? expect.unreachable()

/** A standby without history, whose copier died while it compared all keys. */
async function interrupted({ isFirstCopy = false } = {}) {
  const pair = await startPair('held')
  const { east, west, world, source, target, copy, run, redis } = pair
  await run(source.kv.batch(putsOf(KEYS, 'old')))
  redis(east).run(['rpush', 'list', ...ELEMENTS])
  if (!isFirstCopy) await copy()
  const earlier = await run(readRole(target))
  await run(source.kv.batch(putsOf(KEYS, 'new')))
  redis(east).run('lset list 5 new')
  dropHistory(east)
  await world.run(1_000)
  const copier = world.follow(east, west, { writesMax: 4 })
  await world.until(() => (cursorOf(west)?.pieces ?? 0) > 4)
  copier.kill()
  dropHistory(west)
  await world.run(1_000)
  const values = async () => new Set(await run(target.kv.getMany(KEYS)))
  return { ...pair, earlier, values }
}

test('the last whole moment outlasts the history, all leases and a restart', async () => {
  const { east, west, world, target, run, values } = await interrupted()
  west.cluster.nodes[0]?.kill()
  for (const { cluster } of [east, west]) cluster.run(2 * BACKUP_LEASE_MS)
  west.cluster.nodes[0]?.boot()
  await world.run(5_000)
  expect(await run(promote(target, { force: true }))).toMatchObject({ isPartial: false })
  expect(await values()).toEqual(new Set(['old']))
  await world.run(1_000)
  expect(checkMoments(east, west)).toBeGreaterThan(1)
  expect(backupsOf(west)).toEqual([])
})

test('a standby returns to its last whole moment on a low disk', async () => {
  const { west, world, target, run, values } = await interrupted()
  for (const node of west.cluster.nodes) setFreeBytes(node, 0.9 * lowBytesOf(node))
  await world.run(3_000)
  expect(await run(promote(target))).toMatchObject({ isPartial: false })
  expect(await values()).toEqual(new Set(['old']))
  await expect(run(target.kv.put('more', '1'))).rejects.toThrow('almost full')
})

test('neither a late copier nor a reader ends the moment', async () => {
  const { west, target, run, earlier, values } = await interrupted()
  const { cursor = expect.unreachable(), epoch, revision } = earlier
  await run(holdMoment(target, cursor, revision))
  await run(releaseMoments(target, epoch, revision))
  for (const { id, prefix } of backupsOf(west)) {
    const operation = { type: 'backup', step: 'release', id, prefix, pauseMs: 0 } as const
    await run(call<'mutate'>(target, { kind: 'mutate', group: FIRST_GROUP, operation }))
  }
  await run(promote(target))
  expect(await values()).toEqual(new Set(['old']))
})

test.each(['a copier', 'a promotion'])('%s ends a moment that was left behind', async (who) => {
  const { east, west, world, target, copy, run } = await startPair('left')
  await copy()
  const { cursor = expect.unreachable(), revision } = await run(readRole(target))
  await run(holdMoment(target, cursor, revision))
  expect(backupsOf(west)).toHaveLength(1)
  if (who === 'a copier') world.follow(east, west)
  else await run(promote(target).then(() => holdMoment(target, cursor, revision)))
  await world.until(() => backupsOf(west).length === 0)
})

test('a copier completes the standby after a refused promotion', async () => {
  const { target, copy, run, values } = await interrupted()
  await run(releaseMoments(target, 3, 0))
  await expect(run(promote(target))).rejects.toThrow('no longer has its last whole moment')
  expect(await copy()).toContainEqual({ type: 'aligning', why: 'incomplete' })
  expect(await values()).toEqual(new Set(['new']))
})

test('only force opens an unfinished first copy, which its source cannot rejoin', async () => {
  const { source, target, run, values } = await interrupted({ isFirstCopy: true })
  await expect(run(promote(target))).rejects.toThrow('add --force')
  expect(await run(promote(target, { force: true }))).toMatchObject({ isPartial: true })
  expect(await values()).toEqual(new Set(['new', undefined]))
  const { token } = await run(source.kv.lock('lock'))
  expect((await run(target.kv.lock('lock'))).token).toBeGreaterThan(token)
  await expect(run(follow(target, source, { rejoin }))).rejects.toThrow('keys of its own')
})
