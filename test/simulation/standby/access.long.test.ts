import { expect, test } from 'vitest'
import { EMPTY_POLICY, policyOf, type Role } from '../../../src/base/protocol/access/policy.ts'
import { changePolicy } from '../../../src/client/auth/administration.ts'
import { sha256 } from '../../../src/client/auth/cryptography.ts'
import { createCallContext } from '../../../src/client/operations/call-context.ts'
import { bytesClient } from '../../../src/layers/moments/bytes-client.ts'
import {
  ALL_KEYS,
  type Cluster,
  fullMapOf,
  recordedPresentOf
} from '../../../src/layers/moments/cluster.ts'
import { readConsistently } from '../../../src/layers/moments/consistent-read.ts'
import { readRole, sealAll } from '../../../src/layers/moments/seals.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { follow } from '../../../src/layers/standby/follow.ts'
import { switchRoles } from '../../../src/layers/standby/switch-roles.ts'
import { verify } from '../../../src/layers/standby/verify.ts'
import { tokenOf, USERS } from '../../support/server/users.ts'
import { SecuredCluster } from '../access/secured-cluster.ts'
import { FULL_HISTORY } from '../faults/history.ts'
import { backUp, startPair } from './fixture.ts'
import { World } from './sites.ts'

const timeoutMs = 5_000
const EDITOR: Role = {
  name: 'editor',
  admin: false,
  monitor: false,
  read: [ALL_KEYS],
  write: [ALL_KEYS],
  lock: []
}

function addUser({ context }: Cluster, name: string, role: Role): Promise<void> {
  const token = { hash: sha256(tokenOf(name).secret), expiresAt: 0 }
  const policy = { ...EMPTY_POLICY, roles: [role], users: [{ name, roles: [role.name], token }] }
  return changePolicy(context, { type: 'user import', policy }, timeoutMs)
}

function connect(site: SecuredCluster, user: string) {
  const context = createCallContext(site.connect(user))
  return { context, timeoutMs, kv: bytesClient(context, timeoutMs) }
}

test('where tokens are required, only an admin follows and switches', async () => {
  const east = new SecuredCluster('tokens east', { history: FULL_HISTORY }).enable()
  const west = new SecuredCluster('tokens west').enable()
  const world = new World(east, west)
  const [source, target] = [connect(east, 'root'), connect(west, 'root')]
  await world.finish(Promise.all([addUser(source, 'edith', EDITOR), readRole(target)]))
  await world.run(500)
  const editor = connect(east, 'edith')
  await world.finish(editor.kv.increment('n'))
  await expect(world.finish(sealAll(editor, 1))).rejects.toThrow('admin')
  expect(await world.finish(readRole(editor))).toMatchObject({ epoch: 0 })
  const seen = new Set<string>()
  const ended = follow(source, target, { onEvent: ({ type }) => void seen.add(type) })
  world.spawn(ended)
  await world.until(() => seen.has('moment'))
  await world.finish(editor.kv.increment('n'))
  await world.finish(switchRoles(source, target))
  expect(await world.finish(ended)).toBe('promoted')
  expect(await world.finish(connect(west, 'edith').kv.increment('n'))).toMatchObject({ value: 3 })
  await expect(world.finish(editor.kv.increment('n'))).rejects.toThrow('is a standby')
})

test('a standby requires tokens once its source does', async () => {
  const east = new SecuredCluster('later east', { history: FULL_HISTORY })
  const west = new SecuredCluster('later west')
  const world = new World(east, west)
  for (const site of [east, west]) site.change({ type: 'user import', policy: USERS })
  await world.run(1_000)
  const [source, target] = [connect(east, 'root'), connect(west, 'root')]
  await world.run(500)
  const seen = new Set<string>()
  world.spawn(follow(source, target, { onEvent: ({ type }) => void seen.add(type) }))
  await world.until(() => seen.has('moment'))
  const isEnabled = () => west.servers.every(({ access }) => access.isEnabled)
  expect(isEnabled()).toBe(false)
  expect(east.change({ type: 'auth enable', now: 0 })).toBe('')
  await world.run(3_000)
  expect(isEnabled()).toBe(true)
})

test("a copy that would change the permissions of the standby's own user is refused", async () => {
  const { source, target, world, run } = await startPair('same role')
  await run(addUser(source, 'ann', { ...EDITOR, admin: true }))
  await run(addUser(target, 'own', EDITOR))
  world.spawn(follow(source, target))
  await expect(world.run(2_000)).rejects.toThrow('both clusters have a role editor')
})

test("a later user or role of the source does not replace the standby's own", async () => {
  const { source, target, copy, run } = await startPair('later names')
  await run(addUser(target, 'own', EDITOR))
  await copy()
  await run(addUser(source, 'own', { ...EDITOR, name: 'other' }))
  await run(addUser(source, 'ann', { ...EDITOR, write: [] }))
  const conflict = 'keeps its own user own and role editor'
  expect(JSON.stringify(await copy())).toContain(conflict)
  expect(policyOf(await run(fullMapOf(target)))).toMatchObject({
    roles: [{ name: 'editor', write: { length: 1 } }, { name: 'other' }],
    users: [
      { name: 'ann', roles: [] },
      { name: 'own', roles: ['editor'] }
    ]
  })
  expect(await run(verify(source, target))).toMatchObject({ haveSameUsers: false })
  await expect(run(switchRoles(source, target))).rejects.toThrow(conflict)
  await run(source.kv.put('a', '1'))
})

test('only a backup of a moment before a promotion needs to read the cursor', async () => {
  const site = new SecuredCluster('prefix backup', { history: FULL_HISTORY }).enable()
  const world = new World(site)
  const root = connect(site, 'root')
  await world.finish(addUser(root, 'ann', { ...EDITOR, read: [Uint8Array.of(97)], write: [] }))
  await world.run(500)
  const ann = connect(site, 'ann')
  await world.finish(ann.kv.get('a'))
  await world.finish(root.kv.increment('a'))
  const save = (stamp?: number) => world.finish(backUp(ann, { prefix: Uint8Array.of(97), stamp }))
  expect(await save(await world.finish(recordedPresentOf(root)))).toMatchObject({ keys: 1 })
  const exported = async () => {
    const output: string[] = []
    const reading = readConsistently(ann.kv, {
      prefix: Uint8Array.of(97),
      needsPages: true,
      onWarning: (message) => output.push(message),
      load: (view) => Promise.resolve(view.type),
      use: (type) => Promise.resolve([...output, type])
    })
    return await world.finish(reading)
  }
  expect(await exported()).toEqual(['cut'])
  await world.finish(sealAll(root, 1))
  expect(await exported()).toEqual([expect.stringContaining('cannot check whether'), 'cut'])
  await expect(save()).rejects.toThrow('.standby/{139070}cursor')
  const before = await world.finish(recordedPresentOf(root))
  await world.run(1_000)
  await world.finish(promote(root))
  await expect(save(before)).rejects.toThrow('cannot check whether')
  expect(await save(await world.finish(recordedPresentOf(root)))).toMatchObject({ keys: 1 })
  expect(await save()).toMatchObject({ keys: 1 })
})

test.each(['runs', 'is down'])('a token is replaced while its copier %s', async (state) => {
  const east = new SecuredCluster('renewed east', { history: FULL_HISTORY }).enable()
  const west = new SecuredCluster('renewed west').enable()
  const world = new World(east, west)
  const start = (source: Cluster, target: Cluster) => {
    const seen = new Set<string>()
    const ended = follow(source, target, { onEvent: ({ type }) => void seen.add(type) })
    return { ended: Promise.allSettled([ended]), follows: () => seen.has('moment') }
  }
  const stopped = new AbortController()
  const [source, target] = [connect(east, 'root'), connect(west, 'root')]
  await world.run(500)
  const first = start({ ...source, signal: stopped.signal }, target)
  await world.until(first.follows)
  if (state === 'is down') stopped.abort()
  await world.run(500)
  const token = { hash: sha256(tokenOf('renewed').secret), expiresAt: 0 }
  expect(east.change({ type: 'user token', name: 'root', token })).toBe('')
  await world.run(3_000)
  const renewed = connect(east, 'renewed')
  await world.run(500)
  const { ended } = state === 'runs' ? first : start(renewed, target)
  expect(await world.finish(ended)).toMatchObject([{ reason: { code: 'unauthenticated' } }])
  await expect(world.finish(readRole(target))).rejects.toMatchObject({ code: 'unauthenticated' })
  await world.until(start(renewed, connect(west, 'renewed')).follows)
})
