import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { POLICY, type Policy } from '../../../src/base/protocol/access/policy.ts'
import { changePolicy } from '../../../src/client/auth/administration.ts'
import { formatToken } from '../../../src/client/auth/token.ts'
import { writeBackupFile } from '../../../src/layers/backup-files/file-format.ts'
import { startNode } from '../../../src/node/start-node.ts'
import { capture, readerOf } from '../../support/backup/fixture.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { roleOf, tokenOf, USERS } from '../../support/server/users.ts'
import { Command } from '../standby/site.ts'

// Restores and standbys never widen access.

const TIMEOUT = { timeout: 180_000 }
const timeoutMs = 60_000

/** A cluster of one node. Its commands send the token of root once it requires tokens. */
async function startCluster() {
  const sandbox = new NodeSandbox()
  const path = (name: string): string => join(sandbox.directory, name)
  const addresses = { listen: '127.0.0.1:0', http: '127.0.0.1:0' }
  const node = await startNode({ data: path('node'), ...addresses, bootstrap: true, partitions: 1 })
  onTestFinished(() => node.stop().then(() => sandbox[Symbol.asyncDispose]()))
  await node.ready
  const { server } = node
  writeFileSync(path('token'), formatToken(tokenOf('root')))
  const tokenSeed = () => server.access.policy.listeners[0]?.addresses[0]
  const start = (line: string): Command => {
    const seed = server.access.isEnabled ? `${tokenSeed()} --token-file ${path('token')}` : node.p2p
    return new Command(`${line} --seed ${seed} --timeout 60s`, {})
  }
  const change = (requested: Parameters<typeof changePolicy>[1]) =>
    changePolicy(server, requested, timeoutMs)
  /** The status of a read of Ada's key. */
  async function statusFor(user?: string): Promise<number> {
    const headers = user ? { authorization: `Bearer ${formatToken(tokenOf(user))}` } : {}
    return (await fetch(new URL('/v1/kv/ada/1', node.urls.http), { headers })).status
  }
  /** Adds a key and the users. */
  async function fill(): Promise<void> {
    await fetch(new URL('/v1/kv/ada/1', node.urls.http), { method: 'PUT', body: '1' })
    await change({ type: 'user import', policy: USERS })
    await expect.poll(tokenSeed).toBeDefined()
  }
  async function enable(): Promise<void> {
    await change({ type: 'auth enable', now: 0 })
    await expect.poll(() => server.access.isEnabled).toBe(true)
  }
  return { server, path, tokenSeed, start, change, statusFor, fill, enable }
}

async function startSecured() {
  const cluster = await startCluster()
  await cluster.fill()
  await cluster.start('cluster set history 1h').exits()
  await cluster.enable()
  return cluster
}

/** Replaces the users of a backup file. */
async function rewriteUsers(file: string, policy: Policy): Promise<void> {
  const reader = await readerOf(readFileSync(file))
  const contents = {
    header: reader.header,
    users: POLICY.encode(policy),
    records: reader.records()
  }
  writeFileSync(file, await capture((write) => writeBackupFile(contents, write)))
}

test('only a new cluster gets the users, and it then requires tokens', TIMEOUT, async () => {
  const [live, fresh, other] = await Promise.all([startSecured(), startCluster(), startCluster()])
  const file = live.path('backup')
  await live.change({ type: 's3 remove-key', id: 'KM1' })
  expect(await live.start(`backup ${file}`).exits()).toContain('with users')
  await live.change({ type: 'user remove', name: 'ada' })
  expect(await live.start(`restore ${file}`).exits()).toContain('keeps its users')
  expect(await live.statusFor('ada')).toBe(401)

  expect(await fresh.start(`restore ${file}`).exits()).toContain('now requires tokens')
  expect([await fresh.statusFor(), await fresh.statusFor('ada')]).toEqual([401, 200])
  await fresh.change({ type: 'user remove', name: 'ada' })
  await fresh.start(`restore ${file}`).exits()
  expect(await fresh.statusFor('ada')).toBe(401)

  await other.change({ type: 'user import', policy: { ...USERS, users: [] } })
  expect(await other.start(`restore ${file}`).exits(1)).toContain('auth enable')
  expect(await other.statusFor()).toBe(404)
  await other.start(`restore ${file} --prefix ada/`).exits()
  expect(other.server.access.policy).toMatchObject({ users: [], removedKeys: ['KM1'] })
  await other.start(`restore ${file} --with-users`).exits()
  expect([await other.statusFor(), await other.statusFor('ada')]).toEqual([401, 200])
})

test('a backup by a user who is no admin does not end up in an open cluster', TIMEOUT, async () => {
  const [live, fresh] = await Promise.all([startSecured(), startCluster()])
  const [file, token] = [live.path('backup'), live.path('ada')]
  await live.change({ type: 'role set', role: roleOf('ada', { read: [new Uint8Array()] }) })
  writeFileSync(token, formatToken(tokenOf('ada')))
  const backup = `backup ${file} --seed ${live.tokenSeed()} --token-file ${token} --timeout 60s`
  expect(await new Command(backup, {}).exits()).toContain('without users')
  expect(await fresh.start(`restore ${file}`).exits(1)).toContain('auth enable')
  expect(await fresh.statusFor()).toBe(404)
  await fresh.fill()
  await fresh.enable()
  expect(await fresh.start(`restore ${file}`).exits()).not.toContain('users')
})

test('a backup that does not say so counts as requiring tokens', TIMEOUT, async () => {
  const [open, first, second] = await Promise.all([startCluster(), startCluster(), startCluster()])
  const file = open.path('backup')
  await open.fill()
  await open.start(`backup ${file}`).exits()
  await first.start(`restore ${file}`).exits()
  expect(await first.statusFor()).toBe(200)

  // As releases up to 0.6 wrote it. Even the admins' tokens have expired since.
  const users = USERS.users.map((user) => ({ ...user, token: { ...user.token, expiresAt: 1 } }))
  await rewriteUsers(file, { ...USERS, users, isEnabled: false, listeners: [] })
  expect(await second.start(`restore ${file}`).exits()).toContain('auth recover')
  expect(await second.statusFor()).toBe(401)
})

test('an archive gives an earlier time the latest users', TIMEOUT, async () => {
  const [lost, fresh] = await Promise.all([startSecured(), startCluster()])
  const archive = lost.path('archive')
  const writer = lost.start(`backup --follow --json ${archive}`)
  const archivedAfter = (time: number) => () =>
    writer.output
      .matchAll(/"archived","time":"(.+?)"/g)
      .some(([, text = '']) => Date.parse(text) > time)
  await writer.until(archivedAfter(0))
  const before = new Date().toISOString()
  await lost.change({ type: 'user remove', name: 'ada' })
  // The writer reads the users once a second.
  await writer.until(archivedAfter(Date.now() + 2_000))
  await writer.stop('SIGTERM')
  await fresh.start(`restore ${archive} --at ${before}`).exits()
  const statuses = await Promise.all([undefined, 'ada', 'root'].map(fresh.statusFor))
  expect(statuses).toEqual([401, 401, 200])
})

test('a standby requires tokens before it gets any key', TIMEOUT, async () => {
  const [east, west] = await Promise.all([startSecured(), startCluster()])
  const from = `--from ${east.tokenSeed()} --from-token-file ${east.path('token')}`
  const copier = west.start(`standby follow ${from}`)
  await copier.until(async () => {
    expect(await west.statusFor()).not.toBe(200)
    return copier.output.includes('following;')
  })
  expect(copier.output).toMatch(/now requires tokens.*copying all keys/s)
  await west.start('standby promote --yes').exits()
  expect([await west.statusFor(), await west.statusFor('ada')]).toEqual([401, 200])
})
