import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { type MergedPage, scanPage } from '../../../src/client/operations/scans/scan-page.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { scaled } from '../../scale.ts'
import { toArray } from '../../support/files/workload.ts'
import { ONE_NODE, type Program, runProgram } from '../../support/simulation/program.ts'
import { routerContext } from '../harness/callers.ts'

// Goal: readers pass over a mass of expired keys once, in few requests, while the sweep lags far
// behind. Method: count their requests, and the rows that the node reads for them.

const KEYS = Number(process.env.TEST_RECORDS ?? scaled(20_000, 200_000))
const BATCH = 1_000
const nameOf = (i: number): string => `s/${String(i).padStart(7, '0')}`

/** `endOf` gives the time at which a key expires. */
async function load(
  { clients: [kv], runtime }: Program,
  keys: number,
  endOf: (i: number) => number
) {
  for (let from = 0; from < keys; from += BATCH) {
    const putOf = (_: unknown, at: number) => {
      const ttl = Math.ceil(endOf(from + at) - runtime.now())
      return { put: nameOf(from + at), value: 1, ttl }
    }
    await kv.batch(Array.from({ length: BATCH }, putOf))
  }
}

function countWork({ cluster }: Program): { requests: number; rows: number } {
  const work = { requests: 0, rows: 0 }
  const { router } = cluster.clients[0] as SimulatedClient
  const call = router.call.bind(router)
  router.call = (...args) => {
    work.requests++
    return call(...args)
  }
  const cache = cluster.nodes[0]?.server?.nodeReplicas.cache
  if (cache === undefined) throw new Error('the node is down')
  const readRange = cache.readRange.bind(cache)
  cache.readRange = (group, options, done) =>
    readRange(group, options, (fault, page) => {
      // Only scans limit the size of a page.
      if (options.size) work.rows += page.entries.length
      done(fault, page)
    })
  return work
}

const keysOf = async (entries: AsyncIterable<{ key: unknown }>): Promise<unknown[]> =>
  (await toArray(entries)).map(({ key }) => key)

/** The scan of the HTTP interface. */
function pageOf({ cluster }: Program, partitions: number): Promise<MergedPage> {
  const context = routerContext((cluster.clients[0] as SimulatedClient).router)
  const groups = Array.from({ length: partitions }, (_, i) => i + 1)
  const range = { groups, span: spanOfPrefix(utf8('s/')), reverse: false, keysOnly: false }
  const query = { ...range, limit: 2, consistency: 'strong' } as const
  return new Promise((resolve) => scanPage(context, query, { timeoutMs: 5_000 }, resolve))
}

test.each([1, 8])('readers pass over expired keys once, in %i partitions', async (partitions) => {
  await runProgram('mass expiry', { ...ONE_NODE, partitions }, async (program) => {
    const { clients, runtime } = program
    const kv: KeyMesh = clients[0]
    const end = runtime.now() + 10_000 + KEYS / 20
    await load(program, KEYS, () => end)
    const live = ['s/x', 's/y']
    for (const key of live) await kv.put(key, 1)
    await runtime.sleep(end + 100 - runtime.now())
    const work = countWork(program)
    expect(await pageOf(program, partitions)).toMatchObject({ ok: true, entries: { length: 2 } })
    expect(work.rows).toBeLessThan(1.2 * KEYS)
    expect(work.requests).toBeLessThan(10 + KEYS / 1_000)

    work.rows = 0
    const range = { prefix: 's/', limit: 2 }
    expect(await keysOf(kv.scan(range))).toEqual(live)
    expect(await keysOf(kv.scan({ ...range, consistency: 'eventual' }))).toEqual(live)
    expect(await keysOf(kv.scan({ prefix: 's/', reverse: true }))).toEqual(live.toReversed())
    expect(await kv.count({ prefix: 's/' })).toBe(2)
    expect(await kv.transaction((tx) => keysOf(tx.scan(range)))).toEqual(live)
    expect(await kv.getMany([nameOf(KEYS - 1), nameOf(KEYS - 2)])).toEqual([undefined, undefined])
    expect(work.rows).toBeLessThan(1_000)

    const revived = [nameOf(KEYS / 2), nameOf(KEYS - 1)]
    for (const key of revived) await kv.put(key, 2)
    expect(await keysOf(kv.scan({ prefix: 's/' }))).toEqual([...revived, ...live])
    expect((await keysOf(kv.scan({ prefix: 's/', reverse: true }))).slice(2)).toEqual(
      revived.toReversed()
    )
    const stored = [...(program.cluster.nodes[0]?.server?.nodeReplicas.replicas() ?? [])]
    expect(stored.reduce((sum, { state }) => sum + state.keyCount, 0)).toBeGreaterThan(KEYS / 2)
  })
})

test.each([1, 8])(
  'a scan overtakes keys that expire in its order, in %i partitions',
  async (partitions) => {
    await runProgram('expiry front', { partitions }, async (program) => {
      const { clients, runtime } = program
      const start = runtime.now() + 5_000
      await load(program, 6_000, (i) => start + i / 2)
      await runtime.sleep(start + 200 - runtime.now())
      const startedAt = runtime.now()
      expect(await keysOf(clients[0].scan({ prefix: 's/', limit: 10 }))).toHaveLength(10)
      expect(runtime.now() - startedAt).toBeLessThan(500)
    })
  }
)
