import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { type ClientOptions, WebSocket } from 'ws'
import type { PolicyChange } from '../../../src/base/protocol/access/policy-change.ts'
import { concatBytes, utf8 } from '../../../src/base/protocol/bytes.ts'
import { FragmentJoiner } from '../../../src/base/protocol/links/fragments.ts'
import { decodeFrame } from '../../../src/base/protocol/links/frame.ts'
import { CLIENT_HELLO, encodeHello } from '../../../src/base/protocol/links/handshake.ts'
import { decodeReply, encodeRequest } from '../../../src/base/protocol/links/request.ts'
import {
  decodeVerdict,
  SOCKET_LOGIN,
  SOCKET_PATH
} from '../../../src/base/protocol/links/socket-login.ts'
import { changePolicy, policyCall } from '../../../src/client/auth/administration.ts'
import { formatToken } from '../../../src/client/auth/token.ts'
import { connect, openClient } from '../../../src/client/connect.ts'
import { hold } from '../../../src/client/locks/hold.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { mirror } from '../../../src/client/watches/mirror.ts'
import { queue } from '../../../src/layers/queue/queue.ts'
import type { NodeOptions } from '../../../src/node/options.ts'
import { type RunningNode, startNode } from '../../../src/node/start-node.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { roleOf, tokenOf, USERS } from '../../support/server/users.ts'
import { createCertificate } from '../../support/transport/certificates.ts'

const CLUSTER_KEY = 'ab'.repeat(32)
const HTTP_TOKEN = 'the-http-token-of-this-node'
const SITE = 'https://app.example.com'
const MIB = 1024 * 1024
const timeout = 30_000

const sandbox = new NodeSandbox()
const audit = join(sandbox.directory, 'audit.jsonl')
const nodes: RunningNode[] = []
let open: RunningNode

beforeAll(async () => {
  open = await start({ allowOrigins: `${SITE}/`, clusterKey: CLUSTER_KEY, insecure: true })
})

afterAll(async () => {
  await Promise.all(nodes.map((node) => node.stop()))
  await sandbox[Symbol.asyncDispose]()
})

async function start(options: Partial<NodeOptions>): Promise<RunningNode> {
  const data = join(sandbox.directory, `node-${nodes.length}`)
  const base = { data, listen: '127.0.0.1:0', http: 0, bootstrap: true, partitions: 1 }
  const node = await startNode({ ...base, ...options })
  nodes.push(node)
  await node.ready
  return node
}

const seedOf = ({ urls }: RunningNode): string => urls.http?.origin.replace('http', 'ws') ?? ''

async function dial(node: RunningNode, options: ClientOptions = {}): Promise<WebSocket> {
  const socket = new WebSocket(seedOf(node) + SOCKET_PATH, options)
  await once(socket, 'open')
  return socket
}

async function logIn(socket: WebSocket, token = ''): Promise<unknown> {
  socket.send(SOCKET_LOGIN.encode({ token, hello: encodeHello(CLIENT_HELLO) }))
  return decodeVerdict((await once(socket, 'message'))[0]).verdict
}

async function change({ server }: RunningNode, requested: PolicyChange): Promise<void> {
  await changePolicy(server, requested, timeout)
  const epoch = server.nodeReplicas.get(0)?.state.clusterMap()?.epoch ?? 0
  await expect.poll(() => server.access.epoch).toBeGreaterThanOrEqual(epoch)
}

async function codesOf(
  node: RunningNode,
  token: string | undefined,
  calls: readonly CallOperation[]
) {
  const { router } = await openClient({ seeds: seedOf(node), token, timeout }, {})
  const codes: string[] = []
  for (const call of calls) {
    const outcome = await new Promise<CallOutcome>((done) =>
      router.call(call, { timeoutMs: timeout }, done)
    )
    codes.push(outcome.ok ? 'ok' : outcome.failure.code)
  }
  await new Promise<void>((done) => router.close(done))
  return codes
}

test('only programs and pages of allowed origins may connect', async () => {
  for (const options of [{}, { origin: SITE }, { origin: open.urls.http?.origin ?? '' }])
    expect(await logIn(await dial(open, options))).toBe('accepted')
  const rebound = { origin: 'http://other.example', headers: { host: 'other.example' } }
  const origins = ['null', `${SITE}:444`, 'http://app.example.com', 'http://127.0.0.1:1']
  for (const options of [rebound, ...origins.map((origin) => ({ origin }))])
    await expect(dial(open, options)).rejects.toThrow('403')
  for (const allowOrigins of ['*', 'example.com', `${SITE}/page`, 'https://*.example.com'])
    await expect(start({ allowOrigins })).rejects.toThrow('is not an origin')
  const response = await fetch(new URL(SOCKET_PATH, open.urls.http))
  expect(await response.text()).toContain('Upgrade header')
})

test('the same pages may call the HTTP API', async () => {
  const call = async (method: string, origin: string, more = {}) => {
    const headers = { origin, 'sec-fetch-site': 'cross-site', ...more }
    const response = await fetch(new URL('/v1/kv/none', open.urls.http), { method, headers })
    return [response.status, response.headers.get('access-control-allow-origin')]
  }
  const preflight = { 'access-control-request-method': 'PUT' }
  expect(await call('OPTIONS', SITE, preflight)).toEqual([204, SITE])
  expect(await call('GET', SITE)).toEqual([404, SITE])
  for (const origin of ['null', `${SITE}:444`, 'http://127.0.0.1:1'])
    for (const method of ['OPTIONS', 'GET'])
      expect(await call(method, origin, preflight)).toEqual([403, null])
})

test('connect sends no secret in a URL, and never the cluster key', async () => {
  const seeds = seedOf(open)
  const invalid = [
    { seeds, clusterKey: CLUSTER_KEY },
    { seeds: `${seeds}?token=secret` },
    { seeds: seeds.replace('//', '//ada:secret@') },
    { seeds: [seeds, open.p2p] },
    { seeds, token: '' }
  ]
  for (const options of invalid) {
    const message = expect.not.stringContaining('secret')
    await expect(connect(options)).rejects.toMatchObject({ code: 'invalid_argument', message })
  }
  expect(await logIn(await dial(open), CLUSTER_KEY)).toBe('wrong-token')
})

test('bad input closes only its own socket', async () => {
  await using kv = await connect({ seeds: seedOf(open), timeout })
  for (const isLoggedIn of [false, true]) {
    for (const message of [
      'text',
      new Uint8Array(0),
      new Uint8Array(9),
      new Uint8Array(14 * MIB)
    ]) {
      const socket = await dial(open)
      if (isLoggedIn) await logIn(socket)
      socket.send(message)
      await once(socket, 'close')
    }
  }
  // A large message ends the socket before it is complete.
  const socket = await dial(open)
  socket.send(new Uint8Array(20_000), { fin: false })
  const startedAt = performance.now()
  await once(socket, 'close')
  expect(performance.now() - startedAt).toBeLessThan(10_000)
  await kv.put('alive', true)
})

test('the replies to a client that does not read wait within the output budget', async () => {
  await using kv = await connect({ seeds: seedOf(open), timeout })
  await kv.put('large', 'x'.repeat(MIB - 2))
  const { output, membership } = open.server
  const { clusterId = '', epoch = 0 } = membership.map ?? {}
  const socket = await dial(open)
  await logIn(socket)
  socket.pause()
  const count = 100
  const get = { kind: 'get', consistency: 'strong', group: 1, body: utf8('large') } as const
  const rest = { clusterId, epoch, timeoutMs: timeout, minApplied: 0, principal: '', trace: '' }
  for (let id = 1; id <= count; id++)
    socket.send(concatBytes(encodeRequest({ ...get, ...rest, id })))
  await expect.poll(() => output.waits).toBeGreaterThan(count / 2)
  expect(output.usedBytes).toBeGreaterThan(MIB)
  expect(output.usedBytes).toBeLessThan(10 * MIB)
  expect(await kv.get<string>('large')).toHaveLength(MIB - 2)
  const outcomes: string[] = []
  let joiner = new FragmentJoiner()
  socket.on('message', (data: Buffer) => {
    const frame = joiner.add(decodeFrame(data))
    if (frame === undefined) return
    joiner = new FragmentJoiner()
    const { head, body } = decodeFrame(frame)
    outcomes.push(decodeReply(head, body).outcome)
  })
  socket.resume()
  await expect.poll(() => outcomes).toEqual(new Array(count).fill('ok'))
  await expect.poll(() => output.usedBytes).toBe(0)
})

test('users have their permissions, until they are removed', async () => {
  const node = await start({ httpToken: HTTP_TOKEN, clusterKey: CLUSTER_KEY, audit })
  const as = (token?: string) => connect({ seeds: seedOf(node), token, timeout })
  const unauthenticated = { code: 'unauthenticated' }
  await expect(as()).rejects.toMatchObject(unauthenticated)
  await change(node, { type: 'user import', policy: USERS })
  await expect.poll(() => node.server.access.policy.listeners).toHaveLength(1)
  await change(node, { type: 'auth enable', now: 0 })
  for (const token of [undefined, CLUSTER_KEY, formatToken(tokenOf('eve'))])
    await expect(as(token)).rejects.toMatchObject(unauthenticated)
  await expect(dial(node, { origin: SITE })).rejects.toThrow('403')

  await using admin = await as(HTTP_TOKEN)
  await admin.put('bob/key', 1)
  await using ada = await as(formatToken(tokenOf('ada')))
  await ada.put('ada/key', 1)
  await expect(ada.get('bob/key')).rejects.toMatchObject({ code: 'forbidden' })
  await expect.poll(() => readFileSync(audit, 'utf8')).toMatch(/"ada".*"forbidden"/)
  const watch = ada.watch({ prefix: 'ada/', initial: true })
  while ((await watch.next()).value.type !== 'synced');
  const ended = expect(watch.next()).rejects.toMatchObject(unauthenticated)
  await change(node, { type: 'user remove', name: 'ada' })
  await ended
  await expect(ada.get('ada/key')).rejects.toMatchObject(unauthenticated)
})

test.each([
  { caller: '(anonymous)', options: {} },
  { caller: '(http-token)', options: { httpToken: HTTP_TOKEN, audit } }
])('$caller may do only what HTTP offers', async ({ caller, options }) => {
  const node = await start(options)
  const prefix = utf8('a')
  const beyondHttp: CallOperation[] = [
    { kind: 'policy' },
    { kind: 'clients', node: node.server.clientLinks.self },
    policyCall({ type: 'role add', role: roleOf('extra', { admin: true }) }),
    { kind: 'backup', group: 1, query: { type: 'cut', id: 'ab'.repeat(16), prefix } },
    { kind: 'mutate', group: 1, operation: { type: 'restore', records: [], followsPage: false } }
  ]
  const token = options.httpToken
  const refused = beyondHttp.map(() => 'forbidden')
  expect(await codesOf(node, token, beyondHttp)).toEqual(refused)
  const sweep = { kind: 'mutate', group: 1, operation: { type: 'sweep', keys: [prefix] } } as const
  const set = {
    type: 'change-cluster',
    change: { type: 'set', settings: { movesMax: 3 } }
  } as const
  expect(
    await codesOf(node, token, [sweep, { kind: 'prospect' }, { kind: 'mutate', operation: set }])
  ).toEqual(['forbidden', 'ok', 'ok'])

  await using kv = await connect({ seeds: seedOf(node), token, timeout })
  const jobs = queue(kv, 'jobs')
  await using config = await mirror(kv, { prefix: 'a' })
  await hold(kv, 'a', { value: 1 }, () => kv.transaction(async (tx) => jobs.add(tx, config.size)))
  const stop = new AbortController()
  await jobs.work({ signal: stop.signal }, () => stop.abort())
  expect([await kv.count(), await kv.redis().get('a')]).toEqual([0, undefined])

  await change(node, { type: 'user import', policy: USERS })
  expect(await codesOf(node, token, beyondHttp)).toEqual(refused)
  expect(await codesOf(node, formatToken(tokenOf('root')), beyondHttp)).not.toContain('forbidden')
  if (token === undefined) return
  const lines = readFileSync(audit, 'utf8').split('\n')
  expect(lines.filter((line) => line.includes(caller)).join('\n')).toMatch(
    /"role add".*"forbidden"/
  )
})

test('enabling authentication ends the sockets without a token', async () => {
  const node = await start({})
  const socket = await dial(node)
  await logIn(socket)
  const closed = once(socket, 'close')
  await change(node, { type: 'user import', policy: USERS })
  await expect.poll(() => node.server.access.policy.listeners).toHaveLength(1)
  await change(node, { type: 'auth enable', now: 0 })
  await closed
  expect(await logIn(await dial(node))).toBe('no-token')
})

test('a node with a certificate serves wss, and closes its sockets when it stops', async () => {
  const { certFile, keyFile, cert } = createCertificate(sandbox.directory, 'node')
  const node = await start({ tlsCert: certFile, tlsKey: keyFile })
  await expect(connect({ seeds: seedOf(node), wait: false })).rejects.toThrow('not trusted')
  const socket = await dial(node, { ca: cert })
  expect(await logIn(socket)).toBe('accepted')
  const [[code]] = await Promise.all([once(socket, 'close'), node.stop()])
  expect(code).toBe(1001)
})
