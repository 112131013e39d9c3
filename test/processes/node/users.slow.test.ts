import { mkdtempSync, readFileSync, renameSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { waitForLeaders } from '../../../cluster/nodes.ts'
import type { PolicyChange } from '../../../src/base/protocol/access/policy-change.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { changePolicy } from '../../../src/client/auth/administration.ts'
import { formatToken } from '../../../src/client/auth/token.ts'
import { connect } from '../../../src/client/connect.ts'
import { encodeQuery } from '../../../src/client/redis/messages.ts'
import { API } from '../../../src/interfaces/http/api/table.ts'
import type { Endpoint } from '../../../src/interfaces/http/api/types.ts'
import { type RunningNode, startNode } from '../../../src/node/start-node.ts'
import {
  IDENTITY_KEY,
  ownerRole,
  roleOf,
  tokenOf,
  USERS,
  userOf
} from '../../support/server/users.ts'

// A real node, used over HTTP and through the client library by users who try their limits.

const directory = mkdtempSync(join(tmpdir(), 'keymesh-users-'))
const timeout = 60_000
const token = (user: string): string => formatToken(tokenOf(user))
let node: RunningNode
let anonymousWatch: Response

async function start(name: string, options = {}): Promise<RunningNode> {
  const addresses = { listen: '127.0.0.1:0', http: '127.0.0.1:0' }
  const data = join(directory, name)
  const started = await startNode({
    data,
    ...addresses,
    bootstrap: true,
    partitions: 2,
    ...options
  })
  await started.ready
  return started
}

async function change(requested: PolicyChange, { server } = node): Promise<void> {
  await changePolicy(server, requested, timeout)
  const epoch = server.nodeReplicas.get(0)?.state.clusterMap()?.epoch ?? 0
  await expect.poll(() => server.access.epoch).toBeGreaterThanOrEqual(epoch)
}

async function enable(on: RunningNode): Promise<void> {
  await change({ type: 'user import', policy: USERS }, on)
  await expect.poll(() => on.server.access.policy.listeners).toHaveLength(1)
  await change({ type: 'auth enable', now: 0 }, on)
}

function send(user: string, line: string, body?: unknown, headers = {}): Promise<Response> {
  const [method = '', path = ''] = line.split(' ')
  const authorization = user === '' ? {} : { authorization: `Bearer ${token(user)}` }
  const json = body === undefined ? null : JSON.stringify(body)
  return fetch(new URL(path, node.urls.http), {
    method,
    body: json,
    headers: { ...authorization, ...headers }
  })
}

async function call(...args: Parameters<typeof send>): Promise<{ status: number; text: string }> {
  const response = await send(...args)
  return { status: response.status, text: await response.text() }
}

function connectAs(user: string) {
  const seeds = node.server.access.policy.listeners.flatMap(({ addresses }) => addresses)
  return connect({ seeds, token: `${token(user)}\n`, timeout })
}

beforeAll(async () => {
  node = await start('node')
  anonymousWatch = await send('', 'GET /v1/watch?prefix=')
})

// `enable` polls, which `beforeAll` does not allow.
beforeEach(() => enable(node))

afterAll(async () => {
  await node.stop()
  rmSync(directory, { recursive: true })
})

test('reading a Redis key needs the permission for its stored key', async () => {
  await change({
    type: 'role add',
    role: roleOf('redis-reader', { read: [utf8('{redis:0}own:')] })
  })
  await change({ type: 'user add', user: userOf('redis-reader'), identityKey: IDENTITY_KEY })
  await using kv = await connectAs('redis-reader')
  expect(await kv.redis(0).get('own:1')).toBeUndefined()
  await expect(kv.redis(0).get('other')).rejects.toMatchObject({ code: 'forbidden' })
  expect((await call('redis-reader', 'GET /v1/redis/0/own:1')).status).toBe(404)
  expect((await call('redis-reader', 'GET /v1/redis/0/other')).status).toBe(403)
  const size = {
    kind: 'evaluate',
    group: 1,
    body: encodeQuery({ type: 'size', database: 0 })
  } as const
  const options = { timeoutMs: timeout, principal: 'redis-reader' }
  const outcome = await new Promise((resolve) => node.server.call(size, options, resolve))
  expect(outcome).toMatchObject({ failure: { code: 'forbidden' } })
})

test('only the probes and the seeds work without a token', async () => {
  expect(await anonymousWatch.text()).toContain('"unauthenticated"')
  for (const { method, path } of Object.values<Endpoint>(API)) {
    const { status } = await call('', `${method} ${path.replace(/\{\w+\}/, 'x')}`)
    expect(status, path).toBe(/^\/(livez|healthz|readyz.*|v1\/seeds)$/.test(path) ? 200 : 401)
  }
  await waitForLeaders(`${node.urls.http?.origin}`, 0)
  await expect(connect({ seeds: node.p2p, timeout })).rejects.toThrow(/requires a token/)
  await expect(connect({ seeds: node.p2p, token: token('ada'), timeout })).rejects.toThrow(
    /client address/
  )
  await expect(connectAs('nobody')).rejects.toMatchObject({ code: 'unauthenticated' })
})

test('a client that is given an HTTP token says how to get the right one', async () => {
  await expect(connect({ seeds: node.p2p, token: 'hunter2' })).rejects.toMatchObject({
    code: 'unauthenticated',
    message: expect.stringMatching(/HTTP token works only .* "keymesh auth recover /)
  })
  await expect(connect({ seeds: node.p2p, token: token('ada').slice(0, -1) })).rejects.toThrow(
    'it has 89 characters'
  )
})

test('HTTP refuses everything outside the prefix, whether or not the key exists', async () => {
  const at = ({ method, path }: Endpoint) =>
    `${method} ${path.replace('{key}', 'bob/k').replace(/\{\w+\}/, 'x')}`
  const requests: [string, unknown?, object?][] = [
    ...[
      API.get,
      API.put,
      API.delete,
      API.increment,
      API.lock,
      API.lockState,
      API.scan,
      API.cluster,
      API.metrics,
      API.drain,
      API.undrain,
      API.removeNode,
      API.setCluster,
      API.upgradeCluster
    ].map((it): [string] => [at(it)]),
    [at(API.touch), { ttl: 1_000 }],
    [at(API.keepLock), { token: 1 }],
    [`${at(API.unlock)}?token=1`],
    [at(API.put), 1, { 'idempotency-key': 'refused' }],
    ['PUT /v1/kv/ada/k', 1, { 'keymesh-fence-key': 'bob/k', 'keymesh-fence-token': '1' }],
    ['GET /v1/kv?start=ada/&end=c'],
    ['DELETE /v1/kv?prefix=bob/'],
    ['GET /v1/watch?prefix=ada'],
    ['POST /v1/txn', { if: [{ key: 'bob/k', exists: true }] }],
    ['POST /v1/txn', { if: [{ key: 'ada/none', exists: false }], else: [{ get: 'bob/k' }] }]
  ]
  const tryAll = () => Promise.all(requests.map((request) => call('ada', ...request)))
  const before = await tryAll()
  expect(before.filter(({ status }) => status !== 403)).toEqual([])
  expect((await call('bob', at(API.put), 1)).status).toBe(200)
  expect(await tryAll()).toEqual(before)
})

test('Basic works, except from another site', async () => {
  const authorization = `Basic ${btoa(`anyone:${token('ada')}`)}`
  expect((await send('', 'HEAD /v1/kv/ada/k')).headers.get('www-authenticate')).toContain('Basic')
  expect((await call('', 'PUT /v1/kv/ada/k', 1, { authorization })).status).toBe(200)
  const foreign = { authorization, origin: 'http://other.test' }
  for (let i = 0; i < 3; i++)
    expect((await call('', 'PUT /v1/kv/ada/k', 1, foreign)).status).toBe(403)
})

test('idempotency keys and transaction ids are private to each user', async () => {
  const run = async (user: string) => {
    const body = { ops: [{ increment: `${user}/n` }] }
    return JSON.parse((await call(user, 'POST /v1/txn', body, { 'idempotency-key': 'same' })).text)
  }
  const [ada, bob] = [await run('ada'), await run('bob')]
  expect([ada, bob]).toMatchObject([{ committed: true }, { committed: true }])
  expect((await call('bob', `GET /v1/txn/${bob.id}`)).text).toContain('committed')
  expect((await call('ada', `GET /v1/txn/${bob.id}`)).text).toContain('unknown')
  expect(await run('ada')).toEqual(ada)
  for (const user of ['ada', 'bob']) {
    const lock = `POST ${API.lock.path.replace('{key}', `${user}/lock`)}`
    const first = await call(user, lock, { ttl: 600_000 }, { 'idempotency-key': 'lock' })
    expect(first.status).toBe(200)
    expect(await call(user, lock, { ttl: 600_000 }, { 'idempotency-key': 'lock' })).toEqual(first)
    expect((await call(user, `PUT /v1/kv/${user}/i`, 1, { 'idempotency-key': 'put' })).status).toBe(
      200
    )
  }
})

test('open watches, lock waits and transactions end when their permission does', async () => {
  await change({
    type: 'user import',
    policy: { ...USERS, roles: [ownerRole('eve')], users: [userOf('eve')] }
  })
  await using kv = await connectAs('eve')
  const lock = API.lock.path.replace('{key}', 'eve/lock')
  await call('root', `POST ${lock}`, { ttl: 600_000 })
  const stream = await send('eve', 'GET /v1/watch?prefix=eve/')
  const httpWait = call('eve', `POST ${lock}`, { wait: timeout })
  const forbidden = (pending: Promise<unknown>) =>
    expect(pending).rejects.toMatchObject({ code: 'forbidden' })
  const watch = async (): Promise<void> => {
    for await (const event of kv.watch({ prefix: 'eve/' })) expect(event).not.toHaveProperty('key')
  }
  const ended = [forbidden(watch()), forbidden(kv.lock('eve/lock', { wait: 600_000 }))]
  await expect.poll(async () => (await call('root', `GET ${lock}`)).text).toContain('"waiters":2')
  const transaction = kv.transaction(async (tx) => {
    tx.put('eve/k', (await tx.get('eve/k')) ?? 1)
    await change({ type: 'role set', role: roleOf('eve', { read: [utf8('eve/k')] }) })
  })
  await Promise.all([...ended, forbidden(transaction)])
  expect(await stream.text()).toContain('"forbidden"')
  expect((await httpWait).status).toBe(403)
  expect(await kv.get('eve/k')).toBeUndefined()
})

test('the audit file survives rotation and contains no secret', async ({ onTestFinished }) => {
  const audit = join(directory, 'audit.log')
  const audited = await start('audited', {
    audit,
    auditWrites: true,
    auditRequired: true,
    httpToken: 'hunter2'
  })
  onTestFinished(() => audited.stop())
  await enable(audited)
  const put = `PUT ${audited.urls.http?.origin}/v1/kv/ada/k`
  await call('nobody', put, 'classified')
  await call('', put, 'classified', { authorization: 'Bearer hunter2' })
  renameSync(audit, `${audit}.1`)
  await call('ada', put, 'classified', { 'x-request-id': 'r1' })
  const texts = [`${audit}.1`, audit].map((file) => readFileSync(file, 'utf8'))
  expect(texts.join()).not.toMatch(/km1_|hunter2|classified/)
  expect(
    texts.map((text) =>
      text
        .trimEnd()
        .split('\n')
        .map((line) => JSON.parse(line))
    )
  ).toMatchObject([
    [
      { event: 'start' },
      { event: 'login', outcome: 'unauthenticated' },
      { event: 'login', outcome: 'ok' },
      { event: 'write', user: '(http-token)' }
    ],
    [
      { event: 'login' },
      {
        user: 'ada',
        address: '127.0.0.1',
        call: 'put',
        keys: ['ada/k'],
        outcome: 'ok',
        requestId: 'r1'
      }
    ]
  ])
  expect(statSync(audit).mode & 0o777).toBe(0o600)
})
