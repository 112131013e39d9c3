import { randomBytes } from 'node:crypto'
import { globSync, rmSync } from 'node:fs'
import { setTimeout as wait } from 'node:timers/promises'
import { afterAll, expect, test } from 'vitest'
import { createNode } from '../../../src/node/index.ts'
import { parseMetrics, total } from '../../support/http/metrics-parser.ts'
import { NodeSandbox, READY_MS_MAX, type TextResponse } from '../../support/processes/harness.ts'
import { SmallDisk } from './small-disk.ts'

// On a full disk a node keeps running and rejects writes until space is available again.

const MIB = 1024 * 1024

const opened: AsyncDisposable[] = []
afterAll(async () => {
  for (const one of opened) await one[Symbol.asyncDispose]()
})

/** Creates a sandbox on a small disk, or returns the reason why that is not possible. */
function openSandbox(
  mebibytes: number
): { readonly disk: SmallDisk; readonly sandbox: NodeSandbox } | string {
  const disk = SmallDisk.open(mebibytes)
  if (typeof disk === 'string') return disk
  const sandbox = new NodeSandbox(disk.directory)
  opened.push({
    [Symbol.asyncDispose]: async () => {
      await sandbox[Symbol.asyncDispose]()
      disk[Symbol.dispose]()
    }
  })
  return { disk, sandbox }
}

type TimedResponse = TextResponse & { readonly tookMs: number }

/**
 * Repeats a request that is answered with 429. On a small disk the write-back cache holds only a
 * few MiB, so even one writer can fill it before a flush ends.
 */
async function request(url: string, path: string, init?: RequestInit): Promise<TimedResponse> {
  let last: TimedResponse = { status: 0, text: '', tookMs: 0 }
  await until(`the node admits ${path}`, async () => {
    const startedAt = performance.now()
    const response = await fetch(`${url}${path}`, init)
    const text = await response.text()
    last = { status: response.status, text, tookMs: performance.now() - startedAt }
    return last.status !== 429
  })
  return last
}

/** Polls `holds` every 100 ms for up to 20 s. */
async function until(what: string, holds: () => Promise<boolean>): Promise<void> {
  for (let tries = 0; !(await holds()); tries++) {
    if (tries === 200) throw new Error(`timed out waiting until ${what}`)
    await wait(100)
  }
}

const levels = (urls: readonly string[]): Promise<number[]> =>
  Promise.all(
    urls.map(async (url) =>
      total(parseMetrics((await request(url, '/metrics')).text), 'keymesh_disk_level')
    )
  )

const unflushed = async (url: string): Promise<number> =>
  total(parseMetrics((await request(url, '/metrics')).text), 'keymesh_overlay_bytes')

const REFUSED = { code: 'unavailable', outcome: 'not_applied', retryable: true }

/** Writes until disk space is low and returns the acknowledged entries. */
async function writeUntilRefused(url: string): Promise<Map<string, string>> {
  const acknowledged = new Map<string, string>()
  for (let i = 0; i < 400; i++) {
    const value = randomBytes(150_000).toString('hex')
    const { status, text, tookMs } = await request(url, `/v1/kv/k${i}`, {
      method: 'PUT',
      body: value
    })
    if (status === 200) {
      acknowledged.set(`k${i}`, value)
      continue
    }
    // A leadership transfer can leave the outcome of a write unknown.
    if (status === 504) continue
    expect([status, JSON.parse(text)]).toMatchObject([503, { error: REFUSED }])
    expect(tookMs).toBeLessThan(4_000)
    return acknowledged
  }
  throw new Error('the small disk accepted 400 values of 300 KB')
}

test('deleting keys frees disk space', async ({ skip }) => {
  const fixture = openSandbox(64)
  if (typeof fixture === 'string') return skip(fixture)
  const node = fixture.sandbox.start('node', ['--bootstrap', '--partitions', '2'])
  const url = await node.ready(READY_MS_MAX)
  const acknowledged = await writeUntilRefused(url)
  expect(acknowledged.size).toBeGreaterThan(10)
  for (const key of acknowledged.keys()) {
    // A flush or compaction can briefly make a low disk full, and a full disk refuses deletes.
    await until(`${key} is deleted`, async () => {
      const { status, text } = await request(url, `/v1/kv/${key}`, { method: 'DELETE' })
      expect(status, text).toBe(text.includes('are full') ? 503 : 200)
      return status === 200
    })
  }
  await until('the disk has enough free space', async () => (await levels([url]))[0] === 0)
  expect((await request(url, '/v1/kv/key', { method: 'PUT', body: 'v' })).status).toBe(200)
  expect(node.exitStatus).toBeUndefined()
}, 120_000)

test('deleted keys are compacted when another program fills the disk', async ({ skip }) => {
  const fixture = openSandbox(64)
  if (typeof fixture === 'string') return skip(fixture)
  const node = fixture.sandbox.start('node', ['--bootstrap', '--partitions', '2'])
  const url = await node.ready(READY_MS_MAX)
  // 6 MiB of deleted values are too few for a compaction while the disk has enough space.
  const keys = Array.from({ length: 400 }, (_, i) => `k${i}`)
  // These values stay in LevelDB. The files of larger ones would be deleted before the disk
  // fills.
  const body = randomBytes(8_000).toString('hex')
  for (const key of keys) {
    expect((await request(url, `/v1/kv/${key}`, { method: 'PUT', body })).status).toBe(200)
  }
  for (const key of keys) {
    expect((await request(url, `/v1/kv/${key}`, { method: 'DELETE' })).status).toBe(200)
  }
  await until('the write-back cache is flushed', async () => (await unflushed(url)) === 0)
  const { disk } = fixture
  const otherBytes = disk.freeBytes - 26 * MIB
  const removeOther = disk.fill(otherBytes)
  // The node keeps its reserve of 2 MiB and a log segment of at most 1 MiB.
  const nodeBytes = (): number => 64 * MIB - otherBytes - disk.freeBytes
  await until('the deleted values are compacted', async () => nodeBytes() < 4 * MIB)
  removeOther()
  await until('the disk has enough free space', async () => (await levels([url]))[0] === 0)
  expect(node.exitStatus).toBeUndefined()
}, 120_000)

test('a node on a small disk warns, and outlasts a lack of inodes', async ({ skip }) => {
  const fixture = openSandbox(64)
  if (typeof fixture === 'string') return skip(fixture)
  const { disk, sandbox } = fixture
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '2', '--start-timeout', '1s'])
  const url = await node.ready(READY_MS_MAX)
  expect(node.log).toContain('disk is smaller than supported')
  expect((await request(url, '/v1/kv/key', { method: 'PUT', body: 'v' })).status).toBe(200)
  // Without its reserve, the node cannot free what it needs to open its store again.
  const reserve = () => globSync(`${disk.directory}/**/reserve-*`)
  await until('the reserve is whole', async () => reserve().length === 32)
  for (const file of reserve()) rmSync(file)
  const returnInodes = disk.useUpInodes()
  await until('the node waits for space', async () => {
    const body = randomBytes(50_000).toString('hex')
    await Promise.allSettled([fetch(`${url}/v1/kv/large`, { method: 'PUT', body })])
    return node.log.includes('start is delayed')
  })
  // It must outlast its start timeout.
  await wait(3_000)
  returnInodes()
  const newUrl = (): string => [...node.log.matchAll(/"http":"(http:[^"]+)"/g)].at(-1)?.[1] ?? url
  await until('the node accepts a put', async () => {
    const put = fetch(new URL('/v1/kv/next', newUrl()), { method: 'PUT', body: 'v' })
    const [reply] = await Promise.allSettled([put])
    return reply.status === 'fulfilled' && reply.value.ok
  })
  expect((await request(new URL(newUrl()).origin, '/v1/kv/key')).status).toBe(200)
  expect(node.exitStatus).toBeUndefined()
}, 120_000)

test('an embedded node and its client outlast a store without space', async ({ skip }) => {
  const fixture = openSandbox(64)
  if (typeof fixture === 'string') return skip(fixture)
  const { disk, sandbox } = fixture
  const events: string[] = []
  await using node = await createNode({
    data: sandbox.directory,
    bootstrap: true,
    partitions: 2,
    listen: '127.0.0.1:0',
    http: '127.0.0.1:0',
    logger: { log: (_, event) => void events.push(event) },
    onFatal: () => events.push('onFatal')
  })
  await node.kv.put('key', 'v', { timeout: READY_MS_MAX })
  const watch = node.kv.watch({ prefix: 'next', initial: true })[Symbol.asyncIterator]()
  const reserve = () => globSync(`${disk.directory}/**/reserve-*`)
  await until('the reserve is whole', async () => reserve().length === 32)
  await watch.next()
  for (const file of reserve()) rmSync(file)
  const returnInodes = disk.useUpInodes()
  await until('the node waits for space', async () => {
    const value = randomBytes(50_000).toString('hex')
    await Promise.allSettled([node.kv.put('large', value, { timeout: 500 })])
    return events.includes('start is delayed')
  })
  returnInodes()
  await until('the node accepts a put', async () => {
    const [put] = await Promise.allSettled([node.kv.put('next', 'v', { timeout: 500 })])
    return put.status === 'fulfilled'
  })
  expect((await watch.next()).value).toMatchObject({ type: 'put', key: 'next' })
  expect((await request(`${node.http?.origin}`, '/v1/kv/key')).status).toBe(200)
  expect(events).not.toContain('onFatal')
}, 120_000)
