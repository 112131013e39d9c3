import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { KEY_PERMISSIONS } from '../../../src/base/protocol/access/policy.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { changePolicy } from '../../../src/client/auth/administration.ts'
import { formatToken } from '../../../src/client/auth/token.ts'
import { connect } from '../../../src/client/connect.ts'
import { hold } from '../../../src/client/locks/hold.ts'
import { mirror } from '../../../src/client/watches/mirror.ts'
import { queue } from '../../../src/layers/queue/queue.ts'
import { type RunningNode, startNode } from '../../../src/node/start-node.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { roleOf, tokenOf, USERS, userOf } from '../../support/server/users.ts'

// Leases, semaphores, counters, ranges, mirrors and queues, through the library and over HTTP. A
// user who lacks one permission is refused exactly if the call needs it, and the audit log says so.

interface Case {
  readonly name: string
  readonly needs: readonly string[]
  /** The event and call in the audit log of a user who is allowed. */
  readonly logs: string
  /**
   * `kv` is a namespace of its own, with the keys `a`, `b` and a dead letter `d` in the queue `q`.
   */
  readonly client?: (kv: KeyMesh) => Promise<unknown>
  /** A request line and a body. `@` stands for the namespace. */
  readonly http?: readonly [line: string, body?: object]
}

const CASES: readonly Case[] = [
  {
    name: 'hold',
    needs: ['write', 'lock'],
    logs: 'write transaction',
    client: (kv) => hold(kv, 'leader', { value: 1 }, () => {})
  },
  {
    name: 'lease',
    needs: ['write', 'lock'],
    logs: 'write put',
    http: ['PUT /v1/kv/@leased?lease=true']
  },
  {
    name: 'semaphore',
    needs: ['lock'],
    logs: 'write acquire',
    client: (kv) => kv.lock('slots', { limit: 2 }),
    http: ['POST /v1/locks/@slots', { limit: 2 }]
  },
  {
    name: 'lockStatus',
    needs: ['lock'],
    logs: 'read lock-view',
    client: (kv) => kv.lockStatus('slots'),
    http: ['GET /v1/locks/@slots']
  },
  {
    name: 'counter',
    needs: ['read', 'write'],
    logs: 'write increment',
    client: (kv) => kv.increment('n', 1, { ttl: 60_000, max: 1 }),
    http: ['POST /v1/kv/@n/increment', { ttl: 60_000, max: 1 }]
  },
  {
    name: 'counter in a transaction',
    needs: ['read', 'write'],
    logs: 'write transaction',
    client: (kv) => kv.transaction(async (tx) => tx.increment('a', -1, { min: 0 })),
    http: ['POST /v1/txn', { ops: [{ increment: '@a', by: -1, min: 0 }] }]
  },
  {
    name: 'count',
    needs: ['read'],
    logs: 'read scan',
    client: (kv) => kv.count(),
    http: ['GET /v1/count?prefix=@']
  },
  {
    name: 'clear',
    needs: ['read', 'write'],
    logs: 'write delete',
    client: (kv) => kv.clear({}),
    http: ['DELETE /v1/kv?prefix=@']
  },
  { name: 'mirror', needs: ['read'], logs: 'read scan', client: (kv) => mirror(kv, {}) },
  {
    name: 'add',
    needs: ['write'],
    logs: 'write transaction',
    client: (kv) => kv.transaction(async (tx) => queue(kv, 'q').add(tx, 1, { delay: 1_000 })),
    http: ['POST /v1/queues/q/jobs?prefix=@&delay=1000']
  },
  {
    name: 'work',
    needs: ['read', 'write', 'lock'],
    logs: 'write transaction',
    client: (kv) => {
      const stop = new AbortController()
      return queue(kv, 'q').work({ signal: stop.signal }, () => stop.abort())
    }
  },
  {
    name: 'counts',
    needs: ['read'],
    logs: 'read scan',
    client: (kv) => queue(kv, 'q').counts(),
    http: ['GET /v1/queues/q/counts?prefix=@']
  },
  {
    name: 'pendingJobs',
    needs: ['read'],
    logs: 'read scan',
    client: (kv) => queue(kv, 'q').pendingJobs().next(),
    http: ['GET /v1/queues/q/jobs?prefix=@']
  },
  {
    name: 'deadLetters',
    needs: ['read'],
    logs: 'read scan',
    client: (kv) => queue(kv, 'q').deadLetters().next(),
    http: ['GET /v1/queues/q/dead?prefix=@']
  },
  {
    name: 'retry',
    needs: ['read', 'write'],
    logs: 'write transaction',
    client: (kv) => queue(kv, 'q').retry('d'),
    http: ['POST /v1/queues/q/retry?prefix=@&id=d']
  }
]

/** Each user has all permissions on `app/` but the one after which it is named. */
const NAMES = ['none', ...KEY_PERMISSIONS]
const timeout = 30_000
const sandbox = new NodeSandbox()
const audit = join(sandbox.directory, 'audit.jsonl')
let node: RunningNode
let admin: KeyMesh
let runs = 0

beforeAll(async () => {
  const data = join(sandbox.directory, 'node')
  const addresses = { listen: '127.0.0.1:0', http: 0 }
  const logging = { audit, auditReads: true, auditWrites: true, auditRequired: true }
  node = await startNode({ data, ...addresses, bootstrap: true, partitions: 2, ...logging })
  await node.ready
  const all = Object.fromEntries(KEY_PERMISSIONS.map((permission) => [permission, [utf8('app/')]]))
  const roles = NAMES.map((name) => roleOf(name, name === 'none' ? all : { ...all, [name]: [] }))
  const policy = { ...USERS, roles, users: NAMES.map((name) => userOf(name)) }
  await changePolicy(node.server, { type: 'user import', policy }, timeout)
  admin = await connect({ seeds: node.p2p, timeout })
})

beforeEach(() => expect.poll(() => node.server.access.policy.listeners).toHaveLength(1))

afterAll(async () => {
  await admin.close()
  await node.stop()
  await sandbox[Symbol.asyncDispose]()
})

async function callClient({ client }: Case, user: string, prefix: string): Promise<unknown> {
  const seeds = node.server.access.policy.listeners.flatMap(({ addresses }) => addresses)
  await using kv = await connect({ seeds, token: formatToken(tokenOf(user)), timeout })
  return await client?.(kv.namespace(prefix)).then(
    () => 'ok',
    ({ code }) => code
  )
}

async function callHttp({ http }: Pick<Case, 'http'>, user: string, prefix: string) {
  const [line = '', body] = http ?? []
  const [method = '', path = ''] = line.replaceAll('@', encodeURIComponent(prefix)).split(' ')
  await using lock = await admin.lock(`${prefix}leased`)
  const fence = { 'keymesh-fence-key': `${prefix}leased`, 'keymesh-fence-token': `${lock.token}` }
  const response = await fetch(new URL(path, node.urls.http), {
    method,
    body: body === undefined ? null : JSON.stringify(body).replaceAll('@', prefix),
    headers: {
      authorization: `Bearer ${formatToken(tokenOf(user))}`,
      ...(path.includes('lease=') ? fence : {})
    }
  })
  const { error } = (await response.json()) as { error?: { code: string } }
  return error?.code ?? 'ok'
}

function auditLinesOf(prefix: string): string {
  const lines = readFileSync(audit, 'utf8').split('\n')
  return lines
    .filter((line) => line.includes(`"${prefix}`))
    .map((line) => JSON.parse(line))
    .map(({ user, via, event, call, outcome }) => `${user} ${via} ${event} ${call} ${outcome}`)
    .join('\n')
}

const ROWS = CASES.flatMap((one) =>
  (['client', 'http'] as const).filter((via) => via in one).map((via) => ({ ...one, via }))
)

test.each(ROWS)('$name needs $needs, and is audited: $via', async (row) => {
  for (const user of NAMES) {
    const prefix = `app/${runs++}/`
    const kv = admin.namespace(prefix)
    const keys = ['a', 'b', 'queue/{q}/pending/p', 'queue/{q}/dead/d']
    await kv.batch(keys.map((put) => ({ put, value: 1 })))
    const entries = () => Promise.all(keys.map((key) => kv.getEntry(key)))
    const before = await entries()
    const outcome = await (row.via === 'http' ? callHttp : callClient)(row, user, prefix)
    const isRefused = row.needs.includes(user)
    expect.soft(outcome, `without ${user}`).toBe(isRefused ? 'forbidden' : 'ok')
    const line = isRefused ? 'refusal \\S+ forbidden' : `${row.logs} ok`
    expect.soft(auditLinesOf(prefix)).toMatch(new RegExp(`^${user} ${row.via} ${line}$`, 'm'))
    if (isRefused) expect([await entries(), await kv.count()]).toEqual([before, keys.length])
  }
})

test.each(['libp2p', 'WebSocket', 'HTTP'])(
  'a snapshot needs every key, and audits each: %s',
  async (via) => {
    const token = formatToken(tokenOf('none'))
    const addresses = node.server.access.policy.listeners.flatMap(({ addresses }) => addresses)
    const seeds = via === 'WebSocket' ? `${node.urls.http}`.replace('http', 'ws') : addresses
    await using kv = await connect({ seeds, token, timeout })
    const read = (keys: readonly string[]): Promise<string> =>
      via === 'HTTP'
        ? callHttp(
            { http: ['POST /v1/txn', { ops: keys.map((get) => ({ get })) }] },
            'none',
            'app/'
          )
        : kv.getMany(keys).then(
            () => 'ok',
            ({ code }) => code
          )
    const stats = node.server.requestLog.stats[via === 'HTTP' ? 'self' : 'client']
    const served = (): number => stats.kinds.get('log-read')?.outcomes.get('ok') ?? 0
    const before = served()
    const own = [`app/${via}/a`, `app/${via}/b`]
    for (const at of [0, 1, 2]) expect(await read(own.toSpliced(at, 0, 'other'))).toBe('forbidden')
    expect([await read(own), served() - before]).toEqual(['ok', 1])
    for (const key of own) {
      await expect
        .poll(() => auditLinesOf(key))
        .toMatch(/^(none \S+ refusal \S+ forbidden\n){3}none \S+ read \S+ ok$/)
    }
  }
)

test('a fenced write needs `read` only if the same write without a fence does', async () => {
  await admin.put('app/fenced', 1)
  await using lock = await admin.lock('app/fence')
  const token = formatToken(tokenOf('read'))
  const seeds = node.server.access.policy.listeners.flatMap(({ addresses }) => addresses)
  await using kv = await connect({ seeds, token, timeout })
  const send = async (line: string, headers: Record<string, string>, body?: string) => {
    const [method = '', path = ''] = line.split(' ')
    const response = await fetch(new URL(`/v1/kv/app%2F${path}`, node.urls.http), {
      method,
      body: body ?? null,
      headers: { authorization: `Bearer ${token}`, ...headers }
    })
    const { error } = (await response.json()) as { error?: { code: string } }
    return { code: error?.code ?? 'ok', text: JSON.stringify([error, ...response.headers]) }
  }
  for (const isStale of [false, true]) {
    const fence = { key: 'app/fence', token: lock.token - Number(isStale) }
    const conditional = { fence, ifRevision: 1 }
    const [ok, absent] = isStale ? ['fenced', 'fenced'] : ['ok', 'not_found']
    const writes = [
      [ok, () => kv.put('app/fenced', 1, { fence }), 'PUT fenced', '1'],
      [ok, () => kv.touch('app/fenced', null, { fence }), 'POST fenced/touch', '{"ttl":null}'],
      [absent, () => kv.touch('app/none', null, { fence }), 'POST none/touch', '{"ttl":null}'],
      [ok, () => kv.delete('app/none', { fence }), 'DELETE none'],
      ['forbidden', () => kv.increment('app/n', 1, { fence }), 'POST n/increment', '{}'],
      ['forbidden', () => kv.put('app/n', 1, conditional), 'PUT n', '1', { 'if-match': '"1"' }]
    ] as const
    for (const [expected, call, line, body, condition] of writes) {
      const headers = { 'keymesh-fence-key': fence.key, 'keymesh-fence-token': `${fence.token}` }
      const code = await call().then(
        () => 'ok',
        (error) => error.code
      )
      expect.soft(code, `${line} in the library`).toBe(expected)
      for (const once of [{}, { 'idempotency-key': `${runs++}` }]) {
        const response = await send(line, { ...headers, ...condition, ...once }, body)
        expect.soft(response.code, `${line} ${Object.keys(once)}`).toBe(expected)
        if (expected === 'fenced') expect.soft(response.text).not.toMatch(/revision|etag/)
      }
    }
  }
  const headers = { 'keymesh-fence-key': 'app/fence', 'keymesh-fence-token': '1' }
  const authorization = `Bearer ${formatToken(tokenOf('none'))}`
  expect((await send('PUT fenced', { ...headers, authorization }, '1')).text).toContain('revision')
})
