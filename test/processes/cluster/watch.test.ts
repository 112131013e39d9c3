import { afterAll, beforeAll, expect, test } from 'vitest'
import type * as ClientModule from '../../../src/client/index.ts'
import { scaled } from '../../scale.ts'
import { get, NodeSandbox, put } from '../../support/processes/harness.ts'

// Watches must not miss, repeat or reorder changes when nodes are killed or the watch moves to
// another node.

const dist = new URL('../../../dist/client/index.js', import.meta.url).href
const { connect } = (await import(dist)) as typeof ClientModule

const KEYS = 40
const sandbox = new NodeSandbox()
const cluster = sandbox.cluster({ partitions: 8 })
beforeAll(async () => {
  await cluster.start()
})
afterAll(async () => {
  await sandbox[Symbol.asyncDispose]()
})

const seedsOf = async (): Promise<string[]> =>
  await Promise.all(
    cluster.nodes.filter((node) => node.exitStatus === undefined).map((node) => node.listening())
  )

/** Writes the round number to every key, with retries. */
async function write(kv: ClientModule.KeyMesh, round: number): Promise<void> {
  await Promise.all(
    Array.from({ length: KEYS }, async (_, i) => {
      for (;;) {
        try {
          await kv.put(`w:${i}`, round)
          return
        } catch (error) {
          if (!(error as ClientModule.KeyMeshError).retryable) throw error
        }
      }
    })
  )
}

test('a client watch continues across leader failures', async () => {
  await using kv = await connect({ seeds: await seedsOf(), timeout: 20_000 })
  const seen = new Map<string, number[]>()
  const rounds = scaled(3, 6)
  const begun = Promise.withResolvers<void>()
  const reading = (async () => {
    let count = 0
    for await (const change of kv.watch({ prefix: 'w:' })) {
      begun.resolve()
      if (change.type !== 'put') continue
      const values = seen.get(change.key) ?? []
      seen.set(change.key, values)
      values.push(change.value as number)
      if (++count === KEYS * rounds) return
    }
  })()
  await begun.promise
  for (let round = 0; round < rounds; round++) {
    const writing = write(kv, round)
    if (round % 2 === 1) {
      const victim = (round >> 1) % 3
      await cluster.kill(victim)
      await writing
      await cluster.restart(victim)
    }
    await writing
  }
  await reading
  expect(seen.size).toBe(KEYS)
  for (const values of seen.values()) expect(values).toEqual([...Array(rounds).keys()])
}, 120_000)

interface Event {
  readonly type: string
  readonly id: string
  readonly data: { readonly key?: string; readonly value?: string }
}

/** Reads events until `enough` changes have arrived, then disconnects. */
async function events(
  url: string,
  enough: number,
  lastId?: string,
  query = 'prefix=h:'
): Promise<Event[]> {
  const controller = new AbortController()
  const headers = lastId === undefined ? {} : { 'last-event-id': lastId }
  const { signal } = controller
  const response = await fetch(`${url}/v1/watch?${query}`, { headers, signal })
  expect(response.status).toBe(200)
  const all: Event[] = []
  let text = ''
  const decoder = new TextDecoder()
  for await (const chunk of response.body ?? []) {
    text += decoder.decode(chunk, { stream: true })
    const blocks = text.split('\n\n')
    text = blocks.pop() ?? ''
    for (const block of blocks) {
      const fields = new Map(
        block.split('\n').map((line) => {
          const at = line.indexOf(': ')
          return [line.slice(0, at), line.slice(at + 2)] as const
        })
      )
      const data = JSON.parse(fields.get('data') ?? '{}') as Event['data']
      all.push({ type: fields.get('event') ?? '', id: fields.get('id') ?? '', data })
    }
    if (all.filter(({ type }) => type !== 'progress').length >= enough) break
  }
  controller.abort()
  return all
}

test('an HTTP watch resumes on another node after its last event', async () => {
  const [first = '', second = ''] = cluster.urls
  const [begin] = await events(first, 0)
  expect(begin?.type).toBe('progress')
  for (let i = 0; i < 6; i++) expect((await put(second, `h:${i}`, `${i}`)).status).toBe(200)
  const some = await events(first, 3, begin?.id)
  const shown = some.filter(({ type }) => type === 'put').slice(0, 3)
  const rest = await events(second, 3, shown[2]?.id)
  const all = [...shown, ...rest.filter(({ type }) => type === 'put')]
  expect(all.map(({ data }) => data.value).toSorted()).toEqual(['0', '1', '2', '3', '4', '5'])
  expect((await get(first, 'h:0')).status).toBe(200)
  const bad = await fetch(`${first}/v1/watch?prefix=h:&from=1-00000000-8-1.1.1.1.1.1.1.1`)
  expect(bad.status).toBe(400)
})

test('HTTP counts to a bound, counts a range, and watches from the current keys', async () => {
  const [url = ''] = cluster.urls
  const post = async (path: string, body: object, key: string) => {
    const request = { body: JSON.stringify(body), headers: { 'idempotency-key': key } }
    const response = await fetch(url + path, { method: 'POST', ...request })
    return { status: response.status, ...((await response.json()) as object) }
  }
  const limit = { ttl: 600_000, max: 1 }
  const hit = (key: string) => post('/v1/kv/i:hits/increment', limit, key)
  const ops = [{ increment: 'i:other' }, { increment: 'i:hits', ...limit }]
  const refusals = async () => [await hit('second'), await post('/v1/txn', { ops }, 'third')]
  expect(await hit('first')).toMatchObject({ value: 1 })
  const refused = await refusals()
  const error = { code: 'out_of_bounds', key: 'i:hits', value: 1, expiresIn: expect.any(Number) }
  expect(refused).toMatchObject([0, 1].map(() => ({ status: 409, error })))
  // A retry gets the first result, although there is room now.
  await put(url, 'i:hits', '0')
  expect(await refusals()).toEqual(refused)

  for (let i = 0; i < 20; i++) await put(url, `i:${i}`, 'x'.repeat(100_000))
  expect(await (await fetch(`${url}/v1/count?prefix=i:`)).json()).toEqual({ count: 21 })
  const query = 'prefix=i:&initial=true'
  const loaded = await events(url, 23, undefined, query)
  expect(loaded.map(({ type }) => type)).toEqual(['reset', ...Array(21).fill('put'), 'synced'])
  expect(loaded.filter(({ id }) => id !== '')).toHaveLength(1)
  await put(url, 'i:0', 'new')
  const resumed = await events(url, 1, loaded.at(-1)?.id, query)
  expect(resumed.at(-1)).toMatchObject({ type: 'put', data: { value: 'new' } })
})
