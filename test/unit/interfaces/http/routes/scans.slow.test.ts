import { Buffer } from 'node:buffer'
import { once } from 'node:events'
import { get, type IncomingMessage } from 'node:http'
import { text } from 'node:stream/consumers'
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest'
import { failure } from '../../../../../src/base/protocol/errors.ts'
import type { HttpServer } from '../../../../../src/interfaces/http/server.ts'
import { scaled } from '../../../../scale.ts'
import {
  codeOf,
  type HttpResponse,
  messageOf,
  type RequestParts,
  sendRequest
} from '../../../../support/http/http-client.ts'
import { FakeBackend, startTestServer, viewOf } from '../fake-backend.ts'

const PARTITIONS = 8

let server: HttpServer
let backend: FakeBackend

beforeAll(async () => {
  ;({ server } = await startTestServer())
})
beforeEach(() => {
  backend = new FakeBackend()
  backend.clusterView = viewOf(backend, PARTITIONS)
  server.serve(backend)
})
afterAll(() => server.stop(0))

interface Page {
  readonly entries: readonly { key: unknown; value?: unknown; revision: number }[]
  readonly cursor?: string
}

const send = (line: string, parts?: RequestParts): Promise<HttpResponse> =>
  sendRequest(server.url, line, parts)
const read = async (query: string): Promise<Page> => {
  const response = await send(`GET /v1/kv${query}`)
  expect(response.status).toBe(200)
  return JSON.parse(response.text) as Page
}

function store(key: string): void {
  backend.table.set(key, { value: Buffer.from(key), revision: 1 })
}

function fill(count: number): string[] {
  const keys = Array.from({ length: count }, (_, i) => `u:${String(i).padStart(4, '0')}`)
  for (const key of keys) store(key)
  return keys
}

async function readAll(query: string): Promise<{ keys: unknown[]; pages: number }> {
  const keys: unknown[] = []
  let cursor: string | undefined = ''
  for (let pages = 1; ; pages++) {
    const page: Page = await read(`${query}&cursor=${cursor}`)
    keys.push(...page.entries.map(({ key }) => key))
    cursor = page.cursor
    if (cursor === undefined) return { keys, pages }
  }
}

describe('pagination in byte order across partitions', () => {
  test('returns each key once, forward and in reverse', async () => {
    const keys = fill(230)
    await send('PUT /v1/kv/t:other', { body: 'x' })
    const forward = await readAll('?prefix=u:')
    expect(forward.keys).toEqual(keys)
    expect(forward.pages).toBe(3)
    const back = await readAll('?prefix=u:&reverse=true&limit=40&keysOnly=true')
    expect(back.keys).toEqual([...keys].reverse())
    expect((await readAll('?limit=1000')).keys).toEqual(['t:other', ...keys])
    expect((await readAll('?start=u:0100&end=u:0150&limit=7')).keys).toEqual(keys.slice(100, 150))
  })

  test('returns values, revisions and TTLs, or only keys', async () => {
    await send('PUT /v1/kv/a', { body: 'one' })
    await send('PUT /v1/kv/b?ttl=900', { body: Uint8Array.of(255) })
    expect(await read('?prefix=')).toEqual({
      entries: [
        { key: 'a', value: 'one', revision: 1 },
        { key: 'b', value: { base64: '/w==' }, revision: 2, expiresIn: 900 }
      ]
    })
    expect(await read('?keysOnly=true&limit=1')).toMatchObject({
      entries: [{ key: 'a', revision: 1 }]
    })
    expect(await read('?prefix=zz&start=&end=&cursor=')).toEqual({ entries: [] })
  })

  test('supports binary keys', async () => {
    await send('PUT /v1/kv/_wE?encoding=base64url', { body: 'x' })
    expect((await read('?keysOnly=true')).entries[0]?.key).toEqual({ base64: '/wE=' })
    const query = '?prefix=_w&encoding=base64url&keysOnly=true'
    expect((await read(query)).entries[0]?.key).toBe('_wE')
    const response = await send('GET /v1/kv?prefix=%FF')
    expect(response.status).toBe(400)
    expect(messageOf(response)).toBe(
      "the query 'prefix=%FF' is not percent-encoded UTF-8; " +
        'send binary keys with encoding=base64url'
    )
  })

  test('a prefix with a hash tag reads only one partition', async () => {
    await send('PUT /v1/kv/{ada}:1', { body: 'x' })
    await send('PUT /v1/kv/{ada}:2', { body: 'y' })
    backend.operations.length = 0
    expect((await read('?prefix={ada}:')).entries).toHaveLength(2)
    expect(backend.operations).toHaveLength(1)
    backend.operations.length = 0
    await read('?prefix={ada')
    expect(backend.operations).toHaveLength(PARTITIONS)
  })

  test('a page is filled even if all keys are in one partition', async () => {
    for (let i = 0; i < 150; i++) store(`x{hot}${String(i).padStart(3, '0')}`)
    expect((await read('?prefix=x&limit=120')).entries).toHaveLength(120)
  })

  test('a page has at most 4 MiB, unless its only entry is larger', async () => {
    const text = 'v'.repeat(700_000)
    for (const key of ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h']) {
      await send(`PUT /v1/kv/{t}${key}`, { body: text })
    }
    const first = await send('GET /v1/kv?prefix={t}')
    expect(first.bytes.length).toBeLessThanOrEqual(4 * 1024 * 1024)
    expect((await readAll('?prefix={t}')).keys).toHaveLength(8)
    await send('PUT /v1/kv/big', { body: Buffer.alloc(1_000_000, 1) })
    expect((await read('?prefix=big')).entries).toHaveLength(1)
  })
})

describe('scan errors', () => {
  test.each([
    ['?limit=0', 'limit must be'],
    ['?limit=10001', 'limit must be'],
    ['?cursor=AQ', "cursor must be a cursor returned by a scan, not 'AQ'"],
    ['?cursor=AgBh', "cursor must be a cursor returned by a scan, not 'AgBh'"],
    ['?cursor=!', "cursor must be a cursor returned by a scan, not '!'"],
    ['?cursor=AQBh&reverse=true', 'other direction'],
    ['?cursor=AQBh&prefix=b', 'another range'],
    ['?keysOnly=1', 'keysOnly must be true or false'],
    ['?prefx=a', 'unknown query parameter']
  ])('%s', async (query, message) => {
    const response = await send(`GET /v1/kv${query}`)
    expect([response.status, messageOf(response)]).toEqual([400, expect.stringContaining(message)])
  })

  test('a backend failure and a missing cluster map are reported', async () => {
    backend.forcedFailure = failure('timeout', 'late')
    expect(codeOf(await send('GET /v1/kv'))).toBe('timeout')
    backend.clusterView = undefined
    expect(codeOf(await send('GET /v1/kv'))).toBe('unavailable')
  })
})

describe('session consistency', () => {
  test('the token carries the applied index of every partition', async () => {
    fill(3)
    backend.applied = 5
    const token = (await send('GET /v1/kv?prefix=u:')).headers['keymesh-session'] ?? ''
    expect(token.match(/-5/g)).toHaveLength(PARTITIONS)
    backend.operations.length = 0
    const headers = { 'keymesh-session': token }
    await send('GET /v1/kv?prefix=u:&consistency=session', { headers })
    const [operation] = backend.operations
    expect(operation?.kind === 'scan' && operation.minApplied?.get(2)?.applied).toBe(5)
    backend.stalenessMs = 70
    const old = await send('GET /v1/kv?consistency=eventual')
    expect(old.headers['keymesh-staleness-ms']).toBe('70')
  })
})

describe('delete by prefix', () => {
  test('deletes only the matching keys and returns their number', async () => {
    fill(70)
    await send('PUT /v1/kv/v:1', { body: 'stays' })
    const response = await send('DELETE /v1/kv?prefix=u:')
    expect([response.status, response.text]).toEqual([200, '{"deleted":70}'])
    expect((await read('')).entries.map(({ key }) => key)).toEqual(['v:1'])
    expect((await send('DELETE /v1/kv?prefix=u:')).text).toBe('{"deleted":0}')
  })

  test('an empty prefix is rejected', async () => {
    fill(1)
    for (const query of ['', '?prefix=']) {
      const response = await send(`DELETE /v1/kv${query}`)
      expect([response.status, codeOf(response)]).toEqual([400, 'invalid_argument'])
    }
    expect((await read('')).entries).toHaveLength(1)
  })

  test('a failure before the first deletion is not_applied', async () => {
    fill(1)
    backend.forcedFailure = failure('timeout', 'late')
    const response = await send('DELETE /v1/kv?prefix=u:')
    expect(JSON.parse(response.text)).toMatchObject({
      error: { code: 'unavailable', outcome: 'not_applied' }
    })
  })
})

/** Avoids `fetch`, whose header limit is too small for a token of thousands of partitions. */
async function readWide(query: string): Promise<Page> {
  const request = get(new URL(`/v1/kv${query}`, server.url), { maxHeaderSize: 128 * 1024 })
  const [response] = (await once(request, 'response')) as [IncomingMessage]
  expect(response.statusCode).toBe(200)
  return JSON.parse(await text(response)) as Page
}

test('several clients scan 4,096 partitions concurrently', async () => {
  const keys = fill(50)
  backend.clusterView = viewOf(backend, 4_096)
  backend.timeouts.length = 0
  const pages = await Promise.all(Array.from({ length: scaled(2, 4) }, () => readWide('?limit=30')))
  for (const { entries, cursor } of pages) {
    const rest = await readWide(`?cursor=${cursor}`)
    expect([...entries, ...rest.entries].map(({ key }) => key)).toEqual(keys)
    expect(rest.cursor).toBe(undefined)
  }
  // The first scan was not queued, so it has the whole default timeout.
  expect(backend.timeouts[0]).toBeGreaterThan(20_000)
  backend.timeouts.length = 0
  await readWide('?limit=30&timeout=3000')
  expect(Math.max(...backend.timeouts)).toBeLessThanOrEqual(3_000)
})
