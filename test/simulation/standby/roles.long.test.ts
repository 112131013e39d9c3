import { expect, test } from 'vitest'
import { EMPTY_POLICY, policyOf } from '../../../src/base/protocol/access/policy.ts'
import { changePolicy } from '../../../src/client/auth/administration.ts'
import { type Cluster, fullMapOf, presentOf } from '../../../src/layers/moments/cluster.ts'
import { readRole, sealAll } from '../../../src/layers/moments/seals.ts'
import { beginStandby } from '../../../src/layers/sealed-cluster/begin.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { follow } from '../../../src/layers/standby/follow.ts'
import { switchRoles } from '../../../src/layers/standby/switch-roles.ts'
import { verify } from '../../../src/layers/standby/verify.ts'
import { numbered } from '../redis/connection.ts'
import { dropHistory, putsOf, startPair } from './fixture.ts'
import { checkMoments } from './moments.ts'
import { cursorOf, Site, World } from './sites.ts'

const REFUSED = { code: 'unavailable', message: expect.stringContaining('is a standby') }
const rejoin = { confirm: () => Promise.resolve(), saveUnsent: () => Promise.resolve() }

function addUser({ context }: Cluster, name: string, secret = 1): Promise<void> {
  const hash = new Uint8Array(32).fill(secret)
  const user = { name, roles: [], token: { hash, expiresAt: 0 } }
  return changePolicy(context, { type: 'user add', user, identityKey: hash }, 5_000)
}

test('a standby serves reads, and accepts writes and locks only once it is promoted', async () => {
  const { east, west, world, source, target, copy, run, redis } = await startPair('sealed')
  const { kv } = target
  await run(source.kv.put('a', '1'))
  redis(east).pipeline([
    'set s 1',
    'hset h a 1 b 2',
    'hpexpire h 2500 fields 1 a',
    'set t 1 px 2500'
  ])
  const script = 'return redis.call("get", KEYS[1])'
  const sha = String(redis(east).run(['script', 'load', script]))
  const { token } = await run(source.kv.lock('lock'))
  await copy()
  for (const write of [
    () => kv.put('a', '2'),
    () => kv.batch(putsOf(numbered('', 9), '')),
    () => kv.lock('lock', { wait: 0 })
  ])
    await expect(run<unknown>(write())).rejects.toMatchObject(REFUSED)
  expect(await run(kv.transaction(async (tx) => [await tx.get('a'), await tx.get('b')]))).toEqual([
    '1',
    undefined
  ])
  for (const command of ['set s 2', 'rpush l 1', 'mset {a} 1 {b} 1 {c} 1 {d} 1', 'flushdb'])
    expect(JSON.stringify(redis(west).run(command))).toContain('READONLY')
  expect(redis(west).pipeline(['incr s', 'get s'])[1]).toBe('1')
  expect(redis(west).run(['evalsha', sha, '1', 's'])).toBe('1')
  await world.run(2_000)
  const stamp = await run(presentOf(target))
  expect(await run(promote(target))).toMatchObject({ wasStandby: true })
  expect(await run(promote(target))).toMatchObject({ wasStandby: false })
  await expect(run(sealAll(target, 1))).rejects.toThrow('has promoted')
  expect((await run(kv.lock('lock'))).token).toBeGreaterThan(token + 2 ** 40)
  await world.run(1_000)
  const changes = [1, 2]
    .flatMap((group) => west.changes.of(group))
    .filter((one) => one.stamp > stamp)
  expect(changes.map(({ key }) => key)).toEqual(
    expect.arrayContaining(['{redis:0}h', '{redis:0}t'])
  )
  await expect(run(follow(source, target))).rejects.toThrow('the target was promoted')
})

test('a refusal names its cause, and leaves the cluster as it was', async () => {
  const { source, target, run } = await startPair('refusals', { partitions: 4 })
  const refuses = (work: Promise<unknown>, cause: string) =>
    expect(run(work)).rejects.toThrow(cause)
  await refuses(follow(source, source), 'the same cluster')
  await refuses(follow(target, source), 'fewer partitions')
  for (const command of [
    () => promote(target),
    () => switchRoles(source, target),
    () => verify(source, target)
  ])
    await refuses(command(), 'not a standby')
  await run(target.kv.put('own', '1'))
  await refuses(follow(source, target), 'keys of its own')
  await run(
    Promise.all([target.kv.delete('own'), addUser(source, 'ann'), addUser(target, 'ann', 2)])
  )
  await refuses(follow(source, target), 'both clusters have a user ann')
  expect((await run(readRole(target))).epoch).toBe(0)
  await run(beginStandby(target, { id: 'ab'.repeat(16), partitions: 1 }))
  const role = await run(readRole(target))
  await refuses(follow(source, target), 'was replaced or recovered')
  await refuses(promote(target), 'the first copy is unfinished')
  expect(await run(readRole(target))).toEqual(role)
})

test('a source without history is refused', async () => {
  const [east, west] = [new Site('unfit', { history: undefined }), new Site('fit', {})]
  const world = new World(east, west)
  await expect(world.finish(follow(east.connect(), west.connect()))).rejects.toThrow(
    'the source has no history'
  )
  expect((await world.finish(readRole(west.connect()))).epoch).toBe(0)
})

test('a copier names a lost partition, and ends when the standby is promoted', async () => {
  const { east, west, world, target, run } = await startPair('lost')
  const { events, ended } = world.follow(east, west)
  await world.run(1_500)
  east.cluster.nodes[0]?.kill()
  await world.until(() => JSON.stringify(events.at(-1)).includes('waiting for partition 0'))
  await run(promote(target))
  expect(await run(ended)).toBe('promoted')
})

test('users follow, including removals, and a late copy of them fails', async () => {
  const { source, target, copy, run } = await startPair('users')
  const names = async () => policyOf(await run(fullMapOf(target))).users.map(({ name }) => name)
  await run(
    Promise.all([addUser(source, 'ann'), addUser(source, 'bob', 2), addUser(target, 'own', 3)])
  )
  await copy()
  expect(await names()).toEqual(['ann', 'bob', 'own'])
  await run(changePolicy(source.context, { type: 'user remove', name: 'bob' }, 5_000))
  await copy()
  expect(await names()).toEqual(['ann', 'own'])
  const { epoch } = await run(fullMapOf(target))
  await run(promote(target))
  const late = { type: 'user mirror', policy: EMPTY_POLICY, epoch } as const
  await expect(run(changePolicy(target.context, late, 5_000))).rejects.toThrow('has changed')
})

test('a switch loses no acknowledged write, and passes no lock on in the old source', async () => {
  const { east, west, world, source, target, copy, run } = await startPair('switch')
  await copy()
  const lock = await run(source.kv.lock('lock'))
  const waiter = Promise.allSettled([source.kv.lock('lock', { wait: 3_000 })])
  let count = 0
  const write = async (): Promise<void> => {
    for (; ; count++) await source.kv.batch(numbered('n', 4).map((increment) => ({ increment })))
  }
  const writes = expect(write()).rejects.toMatchObject(REFUSED)
  expect((await run(switchRoles(source, target))).pausedMs).toBeLessThan(1_000)
  await run(Promise.all([writes, lock.release()]))
  expect(await run(waiter)).toMatchObject([{ status: 'rejected' }])
  expect(await run(target.kv.increment('n3'))).toMatchObject({ value: count + 1 })
  expect(await run(switchRoles(source, target))).toEqual({ pausedMs: undefined })
  await run(switchRoles(target, source))
  expect(await run(source.kv.increment('n3'))).toMatchObject({ value: count + 2 })
  await world.run(200)
  expect(checkMoments(west, east)).toBeGreaterThan(1)
})

test('a switch that loses its standby reopens the source', async () => {
  const { east, west, world, source, target, copy, run } = await startPair('cancel')
  await copy()
  const failed = expect(switchRoles(source, target)).rejects.toThrow('accepts writes again')
  await world.until(() => cursorOf(east) !== undefined)
  west.cluster.nodes[0]?.kill()
  await run(failed)
  await run(source.kv.put('a', '1'))
  west.cluster.nodes[0]?.boot()
  await copy()
})

test('an old source follows only with consent, and never one that it replaced', async () => {
  const { east, west, world, source, target, copy, run } = await startPair('return')
  await run(source.kv.put('a', '1'))
  await copy()
  await run(promote(target))
  const declines = { ...rejoin, confirm: () => Promise.reject(new Error('declined')) }
  await expect(run(follow(target, source, { rejoin: declines }))).rejects.toThrow('declined')
  await run(source.kv.put('unsent', '1'))
  world.follow(west, east, { rejoin })
  await world.catchUp(west, east)
  await run(promote(source))
  expect(await run(source.kv.count())).toBe(1)
  await expect(run(follow(target, source, { rejoin }))).rejects.toThrow('was promoted')
})

test.each([
  ['with its history', ['own']],
  ['without its history', ['own', 'trial']],
  ['after an interruption', ['own', 'trial']]
])('a rehearsed standby follows again %s', async (how, users) => {
  const { west, source, target, copy, run } = await startPair('rehearsal')
  await run(Promise.all([source.kv.put('a', '1'), addUser(target, 'own')]))
  await copy()
  await run(promote(target))
  await run(Promise.all([source.kv.put('a', 'real'), addUser(target, 'trial', 2)]))
  await run(target.kv.batch(putsOf(['a', 'b'], 'rehearsed')))
  if (how === 'without its history') dropHistory(west)
  if (how === 'after an interruption') await run(sealAll(target, 3))
  const options = { rejoin: { ...rejoin, isAfterRehearsal: true } }
  await expect(run(follow(source, target, { rejoin }))).rejects.toThrow('add --after-rehearsal')
  await expect(run(follow(target, source, options))).rejects.toThrow('is not a promoted standby')
  await copy(options)
  expect(await run(target.kv.getMany(['a', 'b']))).toEqual(['real', undefined])
  expect(policyOf(await run(fullMapOf(target))).users.map(({ name }) => name)).toEqual(users)
})

test('a switch with swapped addresses is refused', async () => {
  const { source, target, copy, run } = await startPair('swapped')
  await copy()
  await expect(run(switchRoles(target, source))).rejects.toThrow('not a standby')
})

test('a copier has copied the users when it first reports a moment', async () => {
  const { east, west, world, source, target, copy, run } = await startPair('users first')
  await copy()
  await run(addUser(source, 'ann'))
  const copier = world.follow(east, west)
  await world.until(() => copier.events.some(({ type }) => type === 'moment'))
  copier.kill()
  expect(policyOf(await run(fullMapOf(target))).users).toHaveLength(1)
})
