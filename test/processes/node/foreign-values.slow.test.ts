import { gunzipSync, gzipSync } from 'node:zlib'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type * as ClientModule from '../../../src/client/index.ts'
import type * as NodeModule from '../../../src/node/index.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

// The client reads values that were stored over HTTP. An undecodable value affects only its key.

const dist = (file: string): string => new URL(`../../../dist/${file}`, import.meta.url).href
const { createNode } = (await import(dist('node/index.js'))) as typeof NodeModule
const { bytes, connect, json, msgpack } = (await import(
  dist('client/index.js')
)) as typeof ClientModule

const LARGE = '{"id":9007199254740993}'
const sandbox = new NodeSandbox()
let node: NodeModule.Node
beforeAll(async () => {
  const listen = ['/ip4/127.0.0.1/tcp/0']
  node = await createNode({
    data: sandbox.directory,
    listen,
    http: '127.0.0.1:0',
    bootstrap: true,
    partitions: 4
  })
  await node.ready
  await store('a', '{"name":"Ada"}')
  await store('b', LARGE)
  await store('c', 'hello')
})
afterAll(async () => {
  await node.stop()
  await sandbox[Symbol.asyncDispose]()
})

async function store(key: string, body: string): Promise<void> {
  const answer = await fetch(new URL(`v1/kv/${key}`, node.http), { method: 'PUT', body })
  expect(answer.ok, await answer.text()).toBe(true)
}

/** The value of an entry, or the name of the error that reading it throws. */
function readValue(entry: { readonly value: unknown }): unknown {
  try {
    return entry.value
  } catch (error) {
    return (error as Error).name
  }
}

test('a client without a codec reads text as a string and rounds no integer', async () => {
  await using kv = await connect({ seeds: node.p2p })
  expect(await kv.get('c')).toBe('hello')
  await expect(kv.get('b')).rejects.toMatchObject({
    code: 'undecodable',
    bytes: new Uint8Array(Buffer.from(LARGE)),
    cause: { message: expect.stringContaining('9007199254740993') }
  })
  await expect(kv.namespace('', { codec: json() }).get('c')).rejects.toMatchObject({
    code: 'undecodable'
  })
})

test('an undecodable value ends neither a scan nor a watch', async () => {
  await using kv = await connect({ seeds: node.p2p })
  const scanned: unknown[] = []
  for await (const entry of kv.scan()) scanned.push([entry.key, readValue(entry)])
  expect(scanned).toEqual([
    ['a', { name: 'Ada' }],
    ['b', 'UndecodableError'],
    ['c', 'hello']
  ])
  const watched: unknown[] = []
  const cursors: string[] = []
  for await (const change of kv.watch({ start: 'a' })) {
    if (change.type === 'progress' && watched.length === 0) {
      await store('b', LARGE)
      await store('b', 'text')
    }
    if (change.type !== 'put') continue
    watched.push(readValue(change))
    cursors.push(change.cursor)
    if (watched.length === 2) break
  }
  expect(watched).toEqual(['UndecodableError', 'text'])
  expect(cursors.every((cursor) => cursor !== '')).toBe(true)
})

test('closing the client ends a loop over a watch without an error', async () => {
  const kv = await connect({ seeds: node.p2p })
  let started = (): void => {}
  const isWatching = new Promise<void>((resolve) => {
    started = resolve
  })
  const following = (async () => {
    for await (const change of kv.watch({ prefix: 'd' })) if (change.type === 'progress') started()
  })()
  await isWatching
  await kv.close()
  await expect(following).resolves.toBeUndefined()
})

test('the msgpack codec returns a counter as a number in every kind of read', async () => {
  await using kv = await connect({ seeds: node.p2p })
  const counters = kv.namespace('count:', { codec: msgpack<number>() })
  await counters.increment('a', 49)
  await counters.batch([{ increment: 'b', by: 7 }])
  await fetch(new URL('v1/kv/count:c/increment', node.http), { method: 'POST' })
  const keys = ['a', 'b', 'c']
  expect(await counters.getMany(keys)).toEqual([49, 7, 1])
  expect(await Promise.all(keys.map((key) => counters.get(key)))).toEqual([49, 7, 1])
  const { results } = await counters.txn({ ops: [{ get: 'a' }, { increment: 'b' }, { get: 'b' }] })
  expect(results).toMatchObject([{ value: 49 }, { value: 8 }, { value: 8 }])
  const found: unknown[] = []
  for await (const { key, value } of counters.scan()) found.push([key, value])
  expect(found).toEqual([
    ['a', 49],
    ['b', 8],
    ['c', 1]
  ])
  for await (const change of counters.watch({ key: 'a' })) {
    if (change.type === 'progress') await counters.increment('a', 1)
    else {
      expect(change).toMatchObject({ type: 'put', value: 50 })
      break
    }
  }
  await counters.put('a', 50)
  expect(await counters.get('a')).toBe(50)
  await expect(counters.increment('a')).rejects.toMatchObject({ code: 'not_a_number' })
})

test('a body with Content-Encoding comes back with that header', async () => {
  const page = new URL('v1/kv/page', node.http)
  const put = { method: 'PUT', body: gzipSync('<p>hello'), headers: { 'content-encoding': 'gzip' } }
  expect((await fetch(page, put)).status).toBe(200)
  const answer = await fetch(page)
  // `fetch` decompresses the body according to Content-Encoding.
  expect([answer.headers.get('content-encoding'), await answer.text()]).toEqual([
    'gzip',
    '<p>hello'
  ])
  const head = await fetch(page, { method: 'HEAD' })
  expect(head.headers.get('content-encoding')).toBe('gzip')
  await using kv = await connect({ seeds: node.p2p })
  const stored = kv.namespace('', { codec: bytes })
  expect(gunzipSync((await stored.get('page')) ?? '').toString()).toBe('<p>hello')
  await stored.put('page', new TextEncoder().encode('plain'))
  const plain = await fetch(page)
  expect([plain.headers.get('content-encoding'), await plain.text()]).toEqual([null, 'plain'])
  const headers = { 'content-encoding': 'two words' }
  expect((await fetch(page, { ...put, headers })).status).toBe(400)
})
