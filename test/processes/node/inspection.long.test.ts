import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { PolicyChange } from '../../../src/base/protocol/access/policy-change.ts'
import type { KeyListing } from '../../../src/base/protocol/inspection/api.ts'
import { changePolicy } from '../../../src/client/auth/administration.ts'
import { formatToken } from '../../../src/client/auth/token.ts'
import { INSPECTION_API } from '../../../src/interfaces/http/api/inspection.ts'
import { type RunningNode, startNode } from '../../../src/node/start-node.ts'
import { sendRequest } from '../../support/http/http-client.ts'
import { roleOf, tokenOf, USERS } from '../../support/server/users.ts'

// A real node with LevelDB. `sendRequest` checks every response against /openapi.json.

const directory = mkdtempSync(join(tmpdir(), 'keymesh-inspection-'))
const auditLog = join(directory, 'audit.log')
const timeout = 60_000
let node: RunningNode

beforeAll(async () => {
  const addresses = { listen: '127.0.0.1:0', http: '127.0.0.1:0' }
  node = await startNode({
    data: join(directory, 'data'),
    ...addresses,
    bootstrap: true,
    partitions: 4,
    audit: auditLog,
    slowMs: 1
  })
  await node.ready
})

afterAll(async () => {
  await node.stop()
  rmSync(directory, { recursive: true })
})

const headersOf = (user: string) =>
  user === '' ? {} : { authorization: `Bearer ${formatToken(tokenOf(user))}` }

function send(line: string, json?: unknown, user = '') {
  const patient = `${line}${line.includes('?') ? '&' : '?'}timeout=${timeout}`
  return sendRequest(node.urls.http as URL, patient, {
    headers: headersOf(user),
    body: JSON.stringify(json) ?? ''
  })
}

const get = async (path: string, user = '') =>
  JSON.parse((await send(`GET ${path}`, undefined, user)).text)

async function write(type: 'put' | 'delete', keys: readonly string[]): Promise<void> {
  const writes = keys.map((key) => {
    const operation = {
      type,
      key: new Uint8Array(Buffer.from(key, 'latin1')),
      value: Uint8Array.of(1)
    }
    return new Promise((resolve) =>
      node.server.call(
        { kind: 'mutate', operation },
        { timeoutMs: timeout, queues: true },
        ({ ok }) => resolve(ok)
      )
    )
  })
  expect(await Promise.all(writes)).not.toContain(false)
}

/** Returns each name in the order of the pages. A folder is followed by its number of keys. */
async function listAll(prefix: string, limit: number): Promise<string[]> {
  const decode = (key: unknown) => Buffer.from(String(key), 'base64url').toString('latin1')
  const encoded = Buffer.from(prefix, 'latin1').toString('base64url')
  const query = `delimiter=:/&encoding=base64url&prefix=${encoded}`
  const names: string[] = []
  for (let cursor: string | undefined = ''; cursor !== undefined;) {
    const page: KeyListing = await get(`/v1/kv?${query}&limit=${limit}&cursor=${cursor}`)
    const folders = page.folders.map((folder) => `${decode(folder.prefix)}${folder.keys}`)
    names.push(...[...folders, ...page.entries.map(({ key }) => decode(key))].sort())
    cursor = page.cursor
  }
  return names
}

function expectedNames(keys: readonly string[], prefix: string): string[] {
  const rests = keys.filter((key) => key.startsWith(prefix)).map((key) => key.slice(prefix.length))
  const groups = Map.groupBy(rests, (rest) => /^[^:/]*[:/]?/.exec(rest)?.[0] ?? '')
  return Array.from(
    groups,
    ([name, { length }]) => prefix + name + (/[:/]/.test(name) ? length : '')
  ).sort()
}

/** `until` returns the text since its last call, up to `wanted` or the end of the stream. */
async function follow(query: string, user = '') {
  const { body } = await fetch(new URL(`/v1/live?${query}`, node.urls.http), {
    headers: headersOf(user)
  })
  const reader = (body as ReadableStream).pipeThrough(new TextDecoderStream()).getReader()
  return async (...wanted: string[]): Promise<string> => {
    let text = ''
    while (wanted.length === 0 || !wanted.every((one) => text.includes(one))) {
      const { value, done } = await reader.read()
      if (done) break
      text += value
    }
    return text
  }
}

test('each level is complete, whether its keys are flushed, unflushed or deleted', async () => {
  const alphabet = ['', 'a', ':', '/', ';', '\0', '\xff']
  const extend = (words: string[]) =>
    words.flatMap((word) => alphabet.map((letter) => word + letter))
  let keys = [...new Set(extend(extend(extend(alphabet))))].slice(1)
  await write('put', keys)
  await new Promise<void>((resolve) => node.server.services.flusher.flush(resolve))
  const isDeleted = (key: string) => key.startsWith('a:') || (key.startsWith(':') && key !== ':aaa')
  await Promise.all([write('delete', keys.filter(isDeleted)), write('put', ['new:1'])])
  keys = [...keys.filter((key) => !isDeleted(key)), 'new:1']
  for (const [prefix, limit] of [
    ['', 3],
    ['', 50],
    ['', 20],
    ['\xff', 7],
    ['a/a', 1],
    ['none', 9]
  ] as const) {
    expect(await listAll(prefix, limit)).toEqual(expectedNames(keys, prefix))
  }
  expect(await get('/v1/kv?delimiter=&prefix=a/&limit=1')).toMatchObject({
    entries: [{ key: 'a/', size: 1 }],
    total: { keys: 43, accuracy: 'exact' }
  })
})

test('a value can be read in parts', async () => {
  await send('PUT /v1/kv/digits', 123456789)
  expect(await send('GET /v1/kv/digits?offset=2&length=3')).toMatchObject({
    text: '345',
    headers: { 'keymesh-size': '9' }
  })
  expect(await send('GET /v1/kv/digits?offset=20')).toMatchObject({ status: 200, text: '' })
})

test('every call matches its schema', async () => {
  await send('POST /v1/locks/report', { owner: 'writer', ttl: 600_000 })
  const { live: _live, locate, transferLeader: _transfer, ...reads } = INSPECTION_API
  for (const path of [
    ...Object.values(reads).map((read) => read.path),
    `${locate.path}?key=a`,
    '/v1/cluster/plan?add=2'
  ]) {
    expect((await send(`GET ${path}`)).status, path).toBe(200)
  }
  const { version } = JSON.parse(readFileSync('package.json', 'utf8'))
  await expect
    .poll(() => get('/v1/cluster/stats'), { timeout })
    .toMatchObject({ nodes: [{ release: version }] })
  await send('POST /v1/locks/report', { wait: 0 })
  await expect
    .poll(() => get('/v1/cluster/history'), { timeout })
    .toMatchObject({ errorCodes: { locked: 1 } })
})

test.each([
  ['GET /v1/live?topics=stats,nope', 'topics must be a comma-separated list of whoami'],
  ['GET /v1/live?topics=lock', 'needs the query parameter'],
  ['GET /v1/kv?partialAfter=5', 'needs a delimiter'],
  ['GET /v1/cluster/locate', 'key is missing'],
  ['GET /v1/cluster/plan?drain=x', 'there is no node x'],
  ['GET /v1/kv?delimiter=:&consistency=strong', 'cannot be combined'],
  ['POST /v1/cluster/partitions/4/leader', 'the highest partition number is 3'],
  ['POST /v1/cluster/partitions/-1/leader', 'must be a whole number'],
  ['POST /v1/cluster/partitions/0/leader', 'there is no node']
])('%s names its mistake', async (line, message) => {
  expect((await send(line, line.startsWith('POST') ? { node: 'x' } : undefined)).text).toContain(
    message
  )
})

test('users see only what their roles allow, also in streams that are open', async () => {
  const change = (requested: PolicyChange) => changePolicy(node.server, requested, timeout)
  for (const user of ['ada', 'bob']) await send(`POST /v1/locks/${user}/lock`, { ttl: 600_000 })
  const anonymous = await follow('topics=locks')
  await change({ type: 'user import', policy: USERS })
  await expect.poll(() => node.server.access.policy.listeners, { timeout }).toHaveLength(1)
  await change({ type: 'auth enable', now: 0 })
  expect(await anonymous()).toContain('unauthenticated')

  const { node: id, ...identity } = await get('/v1/whoami', 'ada')
  expect(identity).toMatchObject({ user: 'ada', admin: false, monitor: false, lock: ['ada/'] })
  for (const path of [
    'kv?delimiter=/',
    'kv?delimiter=&start=ada/&end=ada/z',
    'locks?key=bob/lock',
    'transactions'
  ]) {
    expect(await get(`/v1/${path}`, 'ada')).toMatchObject({ error: { code: 'forbidden' } })
  }
  expect((await send('POST /v1/cluster/partitions/1/leader', { node: id }, 'root')).status).toBe(
    200
  )
  await expect
    .poll(() => readFileSync(auditLog, 'utf8'), { timeout })
    .toMatch(/"root".*"cluster leader"/)

  const root = await follow('topics=locks,stats', 'root')
  expect(await root('bob/lock', 'event: stats')).toContain('ada/lock')
  const ada = await follow('topics=locks,stats', 'ada')
  expect(await ada('ada/lock', 'lacks the monitor')).not.toMatch(/bob\/lock|event: stats/)
  await change({ type: 'role set', role: roleOf('ada', { monitor: true }) })
  expect(await ada('"held":0', 'event: stats')).toContain('event: stats')
  await change({ type: 'user remove', name: 'ada' })
  expect(await ada()).toContain('unauthenticated')
})

test('the keys and locks of others change no answer to a user with one prefix', async () => {
  await write('put', ['bob/a', 'bob/b/1'])
  const { cursor } = await get('/v1/kv?delimiter=/&limit=1', 'root')
  const paths = [
    ...Object.values(INSPECTION_API)
      .filter(({ method, path }) => method === 'GET' && path !== '/v1/live')
      .map(({ path }) => path),
    ...[
      '',
      'bo',
      'bob0',
      'bob/',
      'bob/&limit=1',
      'bob/&start=a&end=z',
      `bob/&cursor=${cursor}`
    ].map((rest) => `/v1/kv?delimiter=/&prefix=${rest}`),
    ...['prefix=bo', 'prefix=bob0', 'key=bob0', 'offset=1'].map((query) => `/v1/locks?${query}`),
    '/v1/cluster/locate?key=bob0',
    '/v1/kv/bob0?length=0'
  ]
  const readAll = () =>
    Promise.all(
      paths.map(async (path) =>
        (await send(`GET ${path}`, undefined, 'bob')).text.replace(/"(time|expiresIn)":\d+/g, '')
      )
    )
  const before = await readAll()
  expect(before.join()).toContain('"prefix":"bob/b/"')
  const tail = await follow('topics=changes&prefix=bob/', 'bob')
  await tail('event: changes')
  await write('put', ['bob', 'bob.', 'bob0', 'bob0/1', 'carol/1'])
  await send('POST /v1/locks/bob0', { ttl: 600_000 }, 'root')
  expect(await readAll()).toEqual(before)
  await write('put', ['bob/last'])
  expect((await tail('bob/last')).match(/"key":"[^"]*"|"skipped":[^0]/g)).toEqual([
    '"key":"bob/last"'
  ])
})
