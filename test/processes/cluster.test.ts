import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { leadersKnown } from '../../cluster/nodes.ts'
import { get, put, READY_MS_MAX, Stage, Trio } from './harness.ts'
import { Load } from './load.ts'

// Kills and restarts the processes of a three-node cluster.

/** Allowance for scheduling delays on a busy machine. */
const BUSY_MS = 10_000

const stage = new Stage()
let trio: Trio

beforeAll(async () => {
  trio = await new Trio(stage).form(16)
})
beforeEach(() => trio.mend())
afterAll(() => stage[Symbol.asyncDispose]())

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
  for (const [i, url] of trio.urls.entries()) {
    const written = await put(url, `a/${i}`, `from ${i}`)
    expect(written.status).toBe(200)
    for (const reader of trio.urls) {
      expect(await get(reader, `a/${i}`)).toEqual({ status: 200, text: `from ${i}` })
    }
  }
})

test('killing one node under load loses no acknowledged write', async () => {
  let reachable = [...trio.urls]
  const load = new Load('one', () => reachable)
  await load.more(200)
  await trio.kill(2)
  reachable = trio.urls.slice(0, 2)
  await load.more(200)
  await trio.restart(2, 0)
  reachable = [...trio.urls]
  await load.more(200)
  await load.stop()
  await load.expectAll(trio.urls)
})

test('killing all nodes under load loses no acknowledged write', async () => {
  const load = new Load('all', () => trio.urls)
  await load.more(500)
  for (const node of trio.nodes) node.kill('SIGKILL')
  await load.stop()
  await Promise.all(trio.nodes.map((node) => node.ended()))
  await trio.restartAll()
  await load.expectAll(trio.urls)
})

/** Increments a counter with an idempotency key, and retries until the response is final. */
async function increment(url: string, text: string, by = 1): Promise<string> {
  for (;;) {
    const answer = await fetch(`${url}/v1/kv/hits/increment`, {
      method: 'POST',
      headers: { 'idempotency-key': text },
      body: JSON.stringify({ by })
    })
    const told = await answer.text()
    // On a busy machine an election may outlast the request's timeout.
    if (told.includes('"retryable":true')) continue
    return `${answer.status} ${answer.headers.get('etag')} ${told}`
  }
}

test('an idempotent increment is replayed on any node and after a crash', async () => {
  const texts = Array.from({ length: 20 }, (_, i) => `order ${i}`)
  const askAll = (text: string): Promise<string[]> =>
    Promise.all(trio.urls.map((url) => increment(url, text)))
  const first = await Promise.all(texts.map(askAll))
  expect(first.map((answers) => new Set(answers).size)).toEqual(texts.map(() => 1))
  const counted = /^200 "\d+" \{"value":\d+,"revision":\d+\}$/
  for (const [answer] of first) expect(answer).toMatch(counted)
  const rival = (): Promise<string> => increment(trio.urls[1] ?? '', 'order 3', 2)
  expect(await rival()).toMatch(/^422 null .*"idempotency_reused"/)
  for (const node of trio.nodes) node.kill('SIGKILL')
  await Promise.all(trio.nodes.map((node) => node.ended()))
  await trio.restartAll()
  expect(await Promise.all(texts.map(askAll))).toEqual(first)
  expect(await rival()).toMatch(/^422 null .*"idempotency_reused"/)
  expect(await get(trio.urls[0] ?? '', 'hits')).toEqual({ status: 200, text: '20' })
})

/** Runs a transaction with an idempotency key, and retries until the response is final. */
async function transact(url: string, text: string, body: object): Promise<string> {
  for (;;) {
    const answer = await fetch(`${url}/v1/txn`, {
      method: 'POST',
      headers: { 'idempotency-key': text },
      body: JSON.stringify(body)
    })
    const told = await answer.text()
    if (told.includes('"retryable":true')) continue
    return `${answer.status} ${told}`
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
  const askAll = (text: string, body: object): Promise<string[]> =>
    Promise.all(trio.urls.map((url) => transact(url, text, body)))
  const sales = Array.from({ length: 10 }, (_, i) => `sale ${i}`)
  const askEach = async (): Promise<string[][]> => [
    ...(await Promise.all(sales.map((text) => askAll(text, sale)))),
    await askAll('unsold', unsold)
  ]
  const first = await askEach()
  expect(first.map((answers) => new Set(answers).size)).toEqual(first.map(() => 1))
  for (const [answer] of first.slice(0, -1)) expect(answer).toMatch(/^200 .*"committed":true/)
  expect(first.at(-1)?.[0]).toMatch(/^200 .*"committed":false,"failed":\[0\].*"value":"10"/)
  const rival = { ops: [{ increment: 'stock', by: 5 }] }
  expect(await transact(trio.urls[1] ?? '', 'sale 3', rival)).toMatch(/^422 .*_reused"/)
  for (const node of trio.nodes) node.kill('SIGKILL')
  await Promise.all(trio.nodes.map((node) => node.ended()))
  await trio.restartAll()
  await transact(trio.urls[0] ?? '', 'one more', sale)
  expect(await askEach()).toEqual(first)
  for (const key of keys) {
    expect(await get(trio.urls[2] ?? '', key)).toEqual({ status: 200, text: '11' })
  }
})

test('an idempotent lock request or delete by prefix is replayed', async () => {
  const [one = '', two = ''] = trio.urls
  const ask = async (url: string, line: string): Promise<unknown> => {
    const [method = '', path = ''] = line.split(' ')
    for (;;) {
      const headers = { 'idempotency-key': line }
      const answer = await fetch(url + path, { method, headers })
      const told = await answer.text()
      if (!told.includes('"retryable":true')) return JSON.parse(told)
    }
  }
  const lock = 'POST /v1/locks/once?timeout=10000'
  const [first, ...others] = await Promise.all([one, two, one, two].map((url) => ask(url, lock)))
  expect(first).toMatchObject({ token: expect.any(Number), ttl: 10_000 })
  expect(others).toEqual([first, first, first])
  for (const n of [1, 2, 3]) await put(one, `once:${n}`, 'x')
  const deleted = trio.urls.map((url) => ask(url, 'DELETE /v1/kv?prefix=once:'))
  expect(await Promise.all(deleted)).toEqual([{ deleted: 3 }, { deleted: 3 }, { deleted: 3 }])
  await put(one, 'once:4', 'x')
  expect(await ask(two, 'DELETE /v1/kv?prefix=once:')).toEqual({ deleted: 3 })
  expect(await get(two, 'once:4')).toEqual({ status: 200, text: 'x' })
})

test('requests fail in time without a majority and succeed when it returns', async () => {
  const [url = ''] = trio.urls
  await put(url, 'quorum', 'kept')
  await Promise.all([trio.kill(1), trio.kill(2)])
  const began = performance.now()
  const written = await put(url, 'quorum?timeout=1500', 'lost or not')
  const read = await get(url, 'quorum?timeout=1500')
  expect(performance.now() - began).toBeLessThan(2 * 1_500 + BUSY_MS)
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
  await Promise.all([trio.restart(1, 0), trio.restart(2, 0)])
  const { status, text } = await get(trio.urls[1] as string, 'quorum?timeout=30000')
  expect([status, ['kept', 'lost or not'].includes(text)]).toEqual([200, true])
})

test('a fourth node joins and serves requests', async () => {
  await put(trio.urls[0] as string, 'before', 'it joined')
  const seed = await trio.nodes[0]?.listening()
  const fourth = stage.start('fourth', ['--seed', seed ?? ''])
  const url = await fourth.ready(READY_MS_MAX)
  await leadersKnown(url, READY_MS_MAX)
  expect(await get(url, 'before')).toEqual({ status: 200, text: 'it joined' })
  expect((await put(url, 'through', 'node 4')).status).toBe(200)
  expect(await get(trio.urls[1] as string, 'through')).toMatchObject({ text: 'node 4' })
  const cluster = await fetch(`${trio.urls[0]}/v1/cluster`)
  expect(await cluster.json()).toMatchObject({ nodes: { length: 4 } })
  fourth.kill('SIGTERM')
  expect(await fourth.ended(), fourth.log).toBe(0)
})

test('a node shuts down gracefully on SIGTERM and exits with 0', async () => {
  const node = trio.nodes[1]
  node?.kill('SIGTERM')
  expect(await node?.ended()).toBe(0)
  // The other nodes have taken over leadership.
  expect((await put(trio.urls[0] as string, 'after', 'it left')).status).toBe(200)
  await trio.restart(1, 0)
  expect(await get(trio.urls[1] as string, 'after')).toMatchObject({ text: 'it left' })
})

test('a node exits with 0 on SIGTERM during startup', async () => {
  const node = stage.start('early', ['--bootstrap'])
  const data = join(stage.directory, 'early')
  while (!existsSync(data) && node.ending === undefined) await pause(1)
  node.kill('SIGTERM')
  expect(await node.ended()).toBe(0)
})
