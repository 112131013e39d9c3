import { afterAll, beforeAll, expect, test } from 'vitest'
import type * as ClientModule from '../../../src/client/index.ts'
import type * as NodeModule from '../../../src/node/index.ts'
import { longTest } from '../../long-test.ts'
import { scaled } from '../../scale.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

// Tests authentication, cancellation and validation of the built client against a real node.

const dist = (file: string): string => new URL(`../../../dist/${file}`, import.meta.url).href
const { createNode } = (await import(dist('node/index.js'))) as typeof NodeModule
const { connect } = (await import(dist('client/index.js'))) as typeof ClientModule

const KEY = '5a'.repeat(32)
/** `connect` retries until this timeout. On a busy machine the first attempt takes seconds. */
const REFUSED_MS = 8_000
const sandbox = new NodeSandbox()
let node: NodeModule.Node
beforeAll(async () => {
  const listen = ['/ip4/127.0.0.1/tcp/0']
  const data = sandbox.directory
  node = await createNode({
    data,
    listen,
    http: 'off',
    bootstrap: true,
    partitions: 4,
    clusterKey: KEY
  })
  await node.ready
})
afterAll(async () => {
  await node.stop()
  await sandbox[Symbol.asyncDispose]()
})

test('connecting requires the cluster key, as hex digits or bytes', async () => {
  const seeds = node.p2p
  for (const clusterKey of [KEY, KEY.toUpperCase(), new Uint8Array(32).fill(0x5a)]) {
    await using kv = await connect({ seeds, clusterKey })
    expect(await kv.has('nothing')).toBe(false)
  }
  const failed = {
    code: 'unauthenticated',
    outcome: 'not_applied',
    retryable: false,
    message: expect.stringContaining('different cluster key')
  }
  const others = [{}, { clusterKey: '5b'.repeat(32) }]
  const first = { wait: false, timeout: 60_000 }
  const ways = scaled<object[]>([first], [first, { timeout: REFUSED_MS }])
  const attempts = ways.flatMap((way) => others.map((key) => connect({ seeds, ...way, ...key })))
  await Promise.all(attempts.map((attempt) => expect(attempt).rejects.toMatchObject(failed)))
})

longTest('the /p2p/ID of a seed is optional, and is verified if present', async () => {
  const [bare = ''] = node.p2p.split('/p2p/')
  await using kv = await connect({ seeds: bare, clusterKey: KEY })
  expect(await kv.has('nothing')).toBe(false)
  const seeds = `${bare}/p2p/12D3KooWGRUBy4ZcnmYoVHfyxHZFpkA1kFWbLqUCbT6EvhAzGZMk`
  const failed = {
    code: 'unavailable',
    message: expect.stringContaining('the id of the node differs')
  }
  const wrongPeer = connect({ seeds, clusterKey: KEY, timeout: REFUSED_MS })
  await expect(wrongPeer).rejects.toMatchObject(failed)
  const both = await connect({ seeds: [seeds, bare], clusterKey: KEY })
  await both.close()
})

test('an aborted call is either not applied or reports an unknown outcome', async () => {
  await using kv = await connect({ seeds: node.p2p, clusterKey: KEY })
  await kv.increment('count')
  const reason = new Error('enough')
  const calls = Array.from({ length: 200 }, async (_, i) => {
    const controller = new AbortController()
    const call = kv.increment('count', 1, { signal: controller.signal })
    // Abort some calls before they are sent, some in flight, and some after the response.
    if (i % 4 === 0) controller.abort(reason)
    else if (i % 4 === 1) setImmediate(() => controller.abort(reason))
    else if (i % 4 === 2) void kv.has('count').then(() => controller.abort(reason))
    return await call.then(
      () => 'done' as const,
      (error: unknown) => error
    )
  })
  const outcomes = await Promise.all(calls)
  const done = outcomes.filter((outcome) => outcome === 'done').length
  const uncertain = outcomes.filter((outcome) => outcome !== 'done' && outcome !== reason)
  const unknown = { code: 'unknown_outcome', outcome: 'unknown', retryable: false, cause: reason }
  for (const error of uncertain) expect(error).toMatchObject(unknown)
  expect(done).toBeGreaterThanOrEqual(50)
  const count = Number(await kv.get('count')) - 1
  expect(count).toBeGreaterThanOrEqual(done)
  expect(count).toBeLessThanOrEqual(done + uncertain.length)
  await kv.close()
  await expect(kv.get('count')).rejects.toMatchObject({ code: 'closed' })
})

test('oversized and malformed arguments are rejected, also in a namespace', async () => {
  await using kv = await connect({ seeds: node.p2p, clusterKey: KEY })
  const large = { code: 'too_large', outcome: 'not_applied', retryable: false }
  await expect(kv.put('k', 'v'.repeat(2 ** 20))).rejects.toMatchObject(large)
  await expect(kv.get('k'.repeat(5_000))).rejects.toMatchObject(large)
  const refused = { code: 'invalid_argument', outcome: 'not_applied' }
  await expect(kv.namespace('\ud800'.slice(1)).get('')).rejects.toMatchObject(refused)
  expect(() => kv.namespace('\ud800')).toThrow(expect.objectContaining(refused))
})
