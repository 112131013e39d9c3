import { setTimeout as wait } from 'node:timers/promises'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import type * as ClientModule from '../../../src/client/index.ts'
import { NodeSandbox, put } from '../../support/processes/harness.ts'

// Tests session and eventual reads through every node, and without a majority.

const { connect, text } = (await import(
  new URL('../../../dist/client/index.js', import.meta.url).href
)) as typeof ClientModule

const KEYS = Array.from({ length: 12 }, (_, i) => `near/${i}`)

const sandbox = new NodeSandbox()
let cluster: ProcessCluster

beforeAll(async () => {
  cluster = await sandbox.cluster({ partitions: 8 }).start()
})
afterAll(() => sandbox[Symbol.asyncDispose]())

interface KeyResponse {
  readonly status: number
  readonly text: string
  readonly session: string
  readonly stalenessMs: number
  readonly tookMs: number
}

async function request(url: string, path: string, init: RequestInit = {}): Promise<KeyResponse> {
  const startedAt = performance.now()
  const response = await fetch(`${url}/v1/kv/${path}`, init)
  const text = await response.text()
  const { status, headers } = response
  const session = headers.get('keymesh-session') ?? ''
  const stalenessMs = Number(headers.get('keymesh-staleness-ms') ?? Number.NaN)
  return { status, text, session, stalenessMs, tookMs: performance.now() - startedAt }
}

const withSession = (session: string): RequestInit => ({ headers: { 'keymesh-session': session } })

test('a session reads its own writes through any node', async () => {
  let session = ''
  for (let i = 0; i < 60; i++) {
    const key = KEYS[i % KEYS.length] as string
    const headers: Record<string, string> = session === '' ? {} : { 'keymesh-session': session }
    const init = { method: 'PUT', body: `v${i}`, headers }
    const written = await request(cluster.urls[i % 3] as string, key, init)
    expect(written.status).toBe(200)
    const url = cluster.urls[(i + 1) % 3] as string
    const read = await request(url, `${key}?consistency=session`, withSession(written.session))
    expect([read.status, read.text]).toEqual([200, `v${i}`])
    session = read.session
  }
  const foreign = session.replace(/\.[0-9a-f]{16}\./, '.0123456789abcdef.')
  expect((await request(cluster.urls[0] as string, 'near/0', withSession(foreign))).status).toBe(
    400
  )
})

/** Returns the applied index in a session token that covers one group. */
const indexIn = (session: string): number => Number.parseInt(session.split('-')[1] ?? '', 36)

test('rejected and no-op writes also advance the session', async () => {
  const [url = ''] = cluster.urls
  const post = (body: object): RequestInit => ({ method: 'POST', body: JSON.stringify(body) })
  const locked = await fetch(`${url}/v1/locks/near-lock`, post({ ttl: 60_000 }))
  const { token } = (await locked.json()) as { readonly token: number }
  const fence = { 'keymesh-fence-key': 'near-lock', 'keymesh-fence-token': String(token) }
  for (let i = 0; i < 8; i++) {
    const [text, gone] = [`text-${i}`, `gone-${i}`]
    const written = await request(url, text, { method: 'PUT', body: 'no number' })
    await request(url, gone, { method: 'PUT', body: 'x' })
    const deleted = await request(url, gone, { method: 'DELETE' })
    const ops = [{ increment: text }, { put: `other-${i}`, value: 'x' }]
    const refused: readonly (readonly [
      status: number,
      after: KeyResponse,
      path: string,
      RequestInit
    ])[] = [
      [200, deleted, `/v1/kv?prefix=${gone}`, { method: 'DELETE' }],
      [409, written, '/v1/txn', post({ ops })],
      [409, written, `/v1/kv/${text}/increment`, { ...post({ by: 1 }), headers: fence }],
      [404, deleted, `/v1/kv/${gone}/touch`, { ...post({ ttl: 1_000 }), headers: fence }]
    ]
    for (const [status, { session }, path, init] of refused) {
      const response = await fetch(url + path, init)
      expect([path, response.status]).toEqual([path, status])
      const [group = ''] = session.split('.')[2]?.split('-') ?? []
      const parts = (response.headers.get('keymesh-session') ?? '').split('.')[2]?.split('_') ?? []
      const same = parts.find((part) => part.startsWith(`${group}-`)) ?? ''
      expect(indexIn(same), path).toBeGreaterThanOrEqual(indexIn(session))
    }
  }
})

test('a session read is at least as new as the last watched change', async () => {
  const seeds = await Promise.all(cluster.nodes.map((node) => node.listening()))
  await using writer = await connect({ seeds, codec: text, timeout: 20_000 })
  await using kv = await connect({ seeds, codec: text, timeout: 20_000 })
  const changes = kv.watch({ prefix: 'watched' })
  await changes.next()
  const rounds = 25
  const writing = KEYS.map(async (_, i) => {
    for (let round = 0; round < rounds; round++) {
      await writer.put(`watched-${i}`, String(round))
      await wait(20)
    }
  })
  let seen = 0
  for await (const change of changes) {
    if (change.type !== 'put') continue
    const entry = await kv.getEntry(change.key, { consistency: 'session' })
    expect(entry?.revision).toBeGreaterThanOrEqual(change.revision)
    if (++seen === KEYS.length * rounds) break
  }
  await Promise.all(writing)
})

test('eventual reads work without a majority and report their staleness', async () => {
  const [url = ''] = cluster.urls
  for (const key of KEYS) expect((await put(url, key, `of ${key}`)).status).toBe(200)
  const seed = await cluster.nodes[0]?.listening()
  await using kv = await connect({ seeds: seed ?? '', codec: text, timeout: 3_000 })
  for (const key of KEYS) {
    // Wait until the surviving replica has applied the write.
    const readLocally = async (): Promise<string> =>
      (await request(url, `${key}?consistency=eventual`)).text
    await expect.poll(readLocally).toBe(`of ${key}`)
    expect(await kv.get(key)).toBe(`of ${key}`)
  }
  const killedAt = performance.now()
  await Promise.all([cluster.kill(1), cluster.kill(2)])
  const strong = await Promise.all([
    request(url, 'near/0?timeout=3000'),
    kv.get('near/0').catch((error: unknown) => error)
  ])
  // The code is `timeout` if the leader is slow to notice the lost majority.
  expect(strong[0].text).toMatch(/"code":"(unavailable|timeout)"/)
  expect([503, 504]).toContain(strong[0].status)
  expect(strong[0].tookMs).toBeLessThan(2 * 3_000)
  expect(strong[1]).toMatchObject({
    code: expect.toBeOneOf(['unavailable', 'timeout']),
    outcome: 'not_applied'
  })
  const longest = performance.now() - killedAt
  for (const key of KEYS) {
    const sentAt = performance.now()
    const read = await request(url, `${key}?consistency=eventual`)
    expect([read.status, read.text]).toEqual([200, `of ${key}`])
    // The last contact with the other nodes was shortly before they were killed.
    expect(read.stalenessMs).toBeGreaterThan(longest - 2_000)
    expect(read.stalenessMs).toBeLessThan(performance.now() - killedAt + 10_000)
    expect(performance.now() - sentAt).toBeLessThan(2_000)
    expect(await kv.get(key, { consistency: 'eventual' })).toBe(`of ${key}`)
  }
  const missing = await request(url, 'never?consistency=eventual')
  expect(missing.status).toBe(404)
  expect(missing.stalenessMs).toBeGreaterThan(0)
})
