import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { waitForLeaders } from '../../../cluster/nodes.ts'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import { longTest } from '../../long-test.ts'
import { scaled } from '../../scale.ts'
import { get, NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'
import { Load } from '../load.ts'

// Kills and restarts the processes of a three-node cluster.

/** Allowance for scheduling delays on a busy machine. */
const BUSY_MS = 10_000
const WRITES = scaled(40, 200)

const sandbox = new NodeSandbox()
let cluster: ProcessCluster
/** The idempotency tests share one crash of all nodes, because a restart is expensive. */
const checksAfterCrash: (() => Promise<void>)[] = []

beforeAll(async () => {
  cluster = await sandbox.cluster({ partitions: scaled(8, 16) }).start()
})
beforeEach(() => cluster.restartExited())
afterAll(() => sandbox[Symbol.asyncDispose]())

/** Returns the node states and the distinct partition states that `url` reports. */
async function states(url: string): Promise<{ nodes: string[]; partitions: string[] }> {
  interface Part {
    readonly state: string
  }
  const answer = await (await fetch(`${url}/v1/cluster`)).json()
  const { nodes, partitions } = answer as { readonly nodes: Part[]; readonly partitions: Part[] }
  const kinds = new Set(partitions.map(({ state }) => state))
  return { nodes: nodes.map(({ state }) => state).sort(), partitions: [...kinds] }
}

test('a value written through one node is readable through every node', async () => {
  for (const [i, url] of cluster.urls.entries()) {
    const written = await put(url, `a/${i}`, `from ${i}`)
    expect(written.status).toBe(200)
    for (const reader of cluster.urls) {
      expect(await get(reader, `a/${i}`)).toEqual({ status: 200, text: `from ${i}` })
    }
  }
})

test('concurrent writes over HTTP each get their own result', async () => {
  const [url] = cluster.urls as [string]
  const add = async () => {
    const response = await fetch(`${url}/v1/kv/together/increment`, { method: 'POST', body: '{}' })
    return ((await response.json()) as { readonly value: number }).value
  }
  const counts = Array.from({ length: 100 }, (_, i) => i + 1)
  const values = await Promise.all(counts.map(add))
  expect(values.toSorted((a, b) => a - b)).toEqual(counts)
})

test('killing one node under load loses no acknowledged write', async () => {
  let reachable = [...cluster.urls]
  const load = new Load('one', () => reachable)
  await load.waitForWrites(WRITES)
  await cluster.kill(2)
  reachable = cluster.urls.slice(0, 2)
  await load.waitForWrites(WRITES)
  await cluster.restart(2)
  reachable = [...cluster.urls]
  await load.waitForWrites(WRITES)
  await load.stop()
  await load.expectAll(cluster.urls)
})

/** Increments a counter with an idempotency key, and retries until the response is final. */
async function increment(url: string, text: string, by = 1): Promise<string> {
  for (;;) {
    const answer = await fetch(`${url}/v1/kv/hits/increment`, {
      method: 'POST',
      headers: { 'idempotency-key': text },
      body: JSON.stringify({ by })
    })
    const responseText = await answer.text()
    // On a busy machine an election may outlast the request's timeout.
    if (responseText.includes('"retryable":true')) continue
    return `${answer.status} ${answer.headers.get('etag')} ${responseText}`
  }
}

test('an idempotent increment is replayed on any node', async () => {
  const idempotencyKeys = Array.from({ length: 20 }, (_, i) => `order ${i}`)
  const sendToAll = (text: string): Promise<string[]> =>
    Promise.all(cluster.urls.map((url) => increment(url, text)))
  const first = await Promise.all(idempotencyKeys.map(sendToAll))
  expect(first.map((answers) => new Set(answers).size)).toEqual(idempotencyKeys.map(() => 1))
  const counted = /^200 "\d+" \{"value":\d+,"revision":\d+\}$/
  for (const [answer] of first) expect(answer).toMatch(counted)
  const conflicting = (): Promise<string> => increment(cluster.urls[1] ?? '', 'order 3', 2)
  expect(await conflicting()).toMatch(/^422 null .*"idempotency_reused"/)
  checksAfterCrash.push(async () => {
    expect(await Promise.all(idempotencyKeys.map(sendToAll))).toEqual(first)
    expect(await conflicting()).toMatch(/^422 null .*"idempotency_reused"/)
    expect(await get(cluster.urls[0] ?? '', 'hits')).toEqual({ status: 200, text: '20' })
  })
})

/** Runs a transaction with an idempotency key, and retries until the response is final. */
async function transact(url: string, text: string, body: object): Promise<string> {
  for (;;) {
    const answer = await fetch(`${url}/v1/txn`, {
      method: 'POST',
      headers: { 'idempotency-key': text },
      body: JSON.stringify(body)
    })
    const responseText = await answer.text()
    if (responseText.includes('"retryable":true')) continue
    return `${answer.status} ${responseText}`
  }
}

test('an idempotent transaction is replayed, whether or not it committed', async () => {
  const keys = ['stock', 'till', 'account', 'receipts']
  const sale = { ops: keys.map((increment) => ({ increment })) }
  const unsold = {
    if: [{ key: 'stock', exists: false }],
    ops: [{ put: 'stock', value: 'none' }],
    else: [{ get: 'stock' }, { get: 'till' }]
  }
  const sendToAll = (text: string, body: object): Promise<string[]> =>
    Promise.all(cluster.urls.map((url) => transact(url, text, body)))
  const sales = Array.from({ length: 10 }, (_, i) => `sale ${i}`)
  const sendAllTransactions = async (): Promise<string[][]> => [
    ...(await Promise.all(sales.map((text) => sendToAll(text, sale)))),
    await sendToAll('unsold', unsold)
  ]
  const first = await sendAllTransactions()
  expect(first.map((answers) => new Set(answers).size)).toEqual(first.map(() => 1))
  for (const [answer] of first.slice(0, -1)) expect(answer).toMatch(/^200 .*"committed":true/)
  expect(first.at(-1)?.[0]).toMatch(/^200 .*"committed":false,"failed":\[0\].*"value":"10"/)
  const conflicting = { ops: [{ increment: 'stock', by: 5 }] }
  expect(await transact(cluster.urls[1] ?? '', 'sale 3', conflicting)).toMatch(/^422 .*_reused"/)
  checksAfterCrash.push(async () => {
    await transact(cluster.urls[0] ?? '', 'one more', sale)
    expect(await sendAllTransactions()).toEqual(first)
    for (const key of keys) {
      expect(await get(cluster.urls[2] ?? '', key)).toEqual({ status: 200, text: '11' })
    }
  })
})

test('killing all nodes under load loses no acknowledged write', async () => {
  const load = new Load('all', () => cluster.urls)
  await load.waitForWrites(scaled(100, 500))
  for (const node of cluster.nodes) node.kill('SIGKILL')
  await load.stop()
  await Promise.all(cluster.nodes.map((node) => node.exited()))
  await cluster.restartExited()
  await load.expectAll(cluster.urls)
})

test('idempotent requests are also replayed after the crash', async () => {
  expect(checksAfterCrash).toHaveLength(2)
  for (const check of checksAfterCrash) await check()
})

test('an idempotent lock request or delete by prefix is replayed', async () => {
  const [one = '', two = ''] = cluster.urls
  const send = async (url: string, line: string): Promise<unknown> => {
    const [method = '', path = ''] = line.split(' ')
    for (;;) {
      const headers = { 'idempotency-key': line }
      const answer = await fetch(url + path, { method, headers })
      const responseText = await answer.text()
      if (!responseText.includes('"retryable":true')) return JSON.parse(responseText)
    }
  }
  const lock = 'POST /v1/locks/once?timeout=10000'
  const [first, ...others] = await Promise.all([one, two, one, two].map((url) => send(url, lock)))
  expect(first).toMatchObject({ token: expect.any(Number), ttl: 10_000 })
  expect(others).toEqual([first, first, first])
  for (const n of [1, 2, 3]) await put(one, `once:${n}`, 'x')
  const deleted = cluster.urls.map((url) => send(url, 'DELETE /v1/kv?prefix=once:'))
  expect(await Promise.all(deleted)).toEqual([{ deleted: 3 }, { deleted: 3 }, { deleted: 3 }])
  await put(one, 'once:4', 'x')
  expect(await send(two, 'DELETE /v1/kv?prefix=once:')).toEqual({ deleted: 3 })
  expect(await get(two, 'once:4')).toEqual({ status: 200, text: 'x' })
})

test('requests fail in time without a majority and succeed when it returns', async () => {
  const [url = ''] = cluster.urls
  await put(url, 'quorum', 'kept')
  await Promise.all([cluster.kill(1), cluster.kill(2)])
  const startedAt = performance.now()
  const written = await put(url, 'quorum?timeout=1500', 'lost or not')
  const read = await get(url, 'quorum?timeout=1500')
  expect(performance.now() - startedAt).toBeLessThan(2 * 1_500 + BUSY_MS)
  const failures = [written, read].map(({ status, text }) => ({
    status,
    ...(JSON.parse(text) as { readonly error: { readonly code: string } }).error
  }))
  expect(['unavailable', 'unknown_outcome']).toContain(failures[0]?.code)
  expect(['unavailable', 'timeout']).toContain(failures[1]?.code)
  for (const { status } of failures) expect([503, 504]).toContain(status)
  expect((await fetch(`${url}/readyz`)).status).toBe(200)
  await expect
    .poll(() => states(url), { timeout: 20_000 })
    .toEqual({
      nodes: ['down', 'down', 'up'],
      partitions: ['unavailable']
    })
  const failedRead = async () => (await get(url, 'quorum?timeout=300')).text
  await expect.poll(failedRead, { timeout: 20_000 }).toContain('needs a majority')
  await Promise.all([cluster.restart(1), cluster.restart(2)])
  const { status, text } = await get(cluster.urls[1] as string, 'quorum?timeout=30000')
  expect([status, ['kept', 'lost or not'].includes(text)]).toEqual([200, true])
})

longTest('a fourth node joins and serves requests', async () => {
  await put(cluster.urls[0] as string, 'before', 'it joined')
  const seed = await cluster.nodes[0]?.listening()
  const fourth = sandbox.start('fourth', ['--seed', seed ?? ''])
  const url = await fourth.ready(READY_MS_MAX)
  await waitForLeaders(url, READY_MS_MAX)
  expect(await get(url, 'before')).toEqual({ status: 200, text: 'it joined' })
  expect((await put(url, 'through', 'node 4')).status).toBe(200)
  expect(await get(cluster.urls[1] as string, 'through')).toMatchObject({ text: 'node 4' })
  const response = await fetch(`${cluster.urls[0]}/v1/cluster`)
  expect(await response.json()).toMatchObject({ nodes: { length: 4 } })
  fourth.kill('SIGTERM')
  expect(await fourth.exited(), fourth.log).toBe(0)
})

test('a node shuts down gracefully on SIGTERM and exits with 0', async () => {
  const node = cluster.nodes[1]
  node?.kill('SIGTERM')
  expect(await node?.exited()).toBe(0)
  // The other nodes have taken over leadership.
  expect((await put(cluster.urls[0] as string, 'after', 'it left')).status).toBe(200)
  await cluster.restart(1)
  expect(await get(cluster.urls[1] as string, 'after')).toMatchObject({ text: 'it left' })
})

test('a node exits with 0 on SIGTERM during startup', async () => {
  const node = sandbox.start('early', ['--bootstrap'])
  const data = join(sandbox.directory, 'early')
  while (!existsSync(data) && node.exitStatus === undefined) await pause(1)
  node.kill('SIGTERM')
  expect(await node.exited()).toBe(0)
})
