import { expect, test } from 'vitest'
import { z } from 'zod'
import type { Runtime } from '../../../src/client/api/api.ts'
import type { Subscribable } from '../../../src/client/api/live-api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { json, text } from '../../../src/client/codecs/codecs.ts'
import { liveConnection } from '../../../src/client/watches/connection.ts'
import { liveKey, livePrefix } from '../../../src/client/watches/live-keys.ts'
import { defineTable, liveQuery, openTables } from '../../../src/layers/tables/index.ts'
import { longTest } from '../../long-test.ts'
import { ONE_NODE, runProgram } from '../../support/simulation/program.ts'

const orders = defineTable({
  schema: z.object({ owner: z.string(), at: z.date() }),
  key: ['owner', 'at']
})

type Source = Subscribable<{ readonly status: string }>

/** Subscribes, and collects the changes of the status. */
function statusesOf(source: Source): string[] {
  const statuses: string[] = []
  source.subscribe(({ status }) => status === statuses.at(-1) || statuses.push(status))
  return statuses
}

async function reach(runtime: Runtime, source: Source, status: string, withinMs = 15_000) {
  for (let ms = 0; ms < withinMs && source.current.status !== status; ms += 10)
    await runtime.sleep(10)
  expect(source.current.status).toBe(status)
}

test('subscribers share a watch, which ends a second after the last has left', async () => {
  await runProgram('shared', ONE_NODE, async ({ clients: [kv], runtime }) => {
    const { watches } = internalsOf(kv, 'the test')
    await kv.put('a/k', { n: 1 })
    const [first, second] = [liveKey(kv, 'a/k'), liveKey(kv.namespace('a/'), 'k')]
    expect([first.current.status, watches.size]).toEqual(['loading', 0])
    const unsubscribe = first.subscribe(() => {})
    await reach(runtime, first, 'live')
    const loaded = first.current
    expect(loaded.data).toEqual({ n: 1 })
    expect(liveKey(kv.namespace('a/', { codec: text }), 'k').current.status).toBe('loading')
    await runtime.sleep(2_000)
    unsubscribe()
    await runtime.sleep(600)
    const seen: unknown[] = []
    const leave = second.subscribe((state) => seen.push(state))
    expect(seen[0]).toBe(loaded)
    await kv.delete('a/k')
    await runtime.sleep(12_000)
    expect(seen).toEqual([loaded, { status: 'live' }])
    leave()
    await runtime.sleep(1_500)
    expect([first.current.status, watches.size]).toEqual(['loading', 0])
  })
})

test('a prefix stays sorted, outlasts an undecodable value, and fails on close', async () => {
  await runProgram('prefix', ONE_NODE, async ({ clients: [root], runtime }) => {
    const kv = root.namespace('p/', { codec: json() })
    const source = livePrefix(kv, '')
    const statuses = statusesOf(source)
    const after = async (write: Promise<unknown>) => {
      await write
      await runtime.sleep(500)
      return [...(source.current.data ?? [])].flat()
    }
    const [, kept] = await after(kv.put('c', {}))
    expect(await after(kv.put('a', 1))).toEqual(['a', 1, 'c', {}])
    expect(source.current.data?.get('c')).toBe(kept)
    expect(await after(root.namespace('p/', { codec: text }).put('b', '{'))).toEqual([])
    expect(await after(kv.delete('a'))).toEqual([])
    expect(await after(kv.put('b', 2))).toEqual(['b', 2, 'c', {}])
    void root.close()
    expect(statuses).toEqual(['loading', 'live', 'failed', 'live', 'failed'])
    expect(liveConnection(kv).current.status).toBe('closed')
  })
})

test('queries share a subscription only if they are equal', async () => {
  await runProgram('queries', ONE_NODE, async ({ clients: [kv], runtime }) => {
    const db = await openTables(kv, { orders })
    const row = await db.orders.insert({ owner: 'ada', at: new Date(1) })
    const source = liveQuery(db.orders, { where: { owner: 'ada', at: new Date(1) } })
    statusesOf(source)
    await reach(runtime, source, 'live')
    const rowsAt = (ms: number) =>
      liveQuery(db.orders, { where: { at: new Date(ms), owner: 'ada' } }).current.data
    expect([rowsAt(1), rowsAt(2)]).toEqual([[row], undefined])
    expect(() => liveQuery(db as never)).toThrow('must be a table')
    expect(() => liveQuery(db.orders, { limit: 0 })).toThrow('limit')
  })
})

test('without nodes, subscriptions are stale or say why they wait, and catch up', async () => {
  await runProgram('dead', ONE_NODE, async ({ clients: [kv], cluster, runtime }) => {
    const db = await openTables(kv, { orders })
    const [key, rows, late] = [liveKey(kv, 'k'), liveQuery(db.orders), liveKey(kv, 'late')]
    const statuses = [liveConnection(kv), key, rows].map(statusesOf)
    await runtime.sleep(8_000)
    for (const node of cluster.nodes) node.kill()
    await reach(runtime, rows, 'stale', 6_000)
    statuses.push(statusesOf(late))
    await runtime.sleep(35_000)
    expect(late.current.error?.message).toContain('no node can be reached')
    for (const node of cluster.nodes) node.boot()
    // The node then accepts links, but its partitions cannot elect a leader.
    for (const { disk } of cluster.nodes) disk.hangSyncs()
    await reach(runtime, liveConnection(kv), 'connected')
    await runtime.sleep(300)
    expect(key.current.status, 'before a partition has replied').toBe('stale')
    for (const { disk } of cluster.nodes) disk.resumeSyncs()
    for (const source of [key, rows, late]) await reach(runtime, source, 'live')
    expect(statuses).toEqual([
      ['connected', 'disconnected', 'connected'],
      ['loading', 'live', 'stale', 'live'],
      ['loading', 'live', 'stale', 'live'],
      ['loading', 'live']
    ])
  })
})

test('an idle client notices silent links, and connects again', async () => {
  await runProgram('silent', {}, async ({ connect, cluster, runtime }) => {
    const connection = liveConnection(await connect('page'))
    statusesOf(connection)
    await runtime.sleep(1_000)
    for (const node of cluster.nodes) node.process?.pause(15_000)
    await reach(runtime, connection, 'disconnected', 14_000)
    await reach(runtime, connection, 'connected', 20_000)
  })
})

longTest('subscriptions are stale if their client reaches only a minority', async () => {
  await runProgram('minority', {}, async ({ clients: [kv], cluster, runtime }) => {
    // So many that some use long polls.
    const statuses = Array.from({ length: 12 }, (_, i) => statusesOf(liveKey(kv, `k${i}`)))
    await runtime.sleep(1_000)
    for (const node of cluster.nodes.slice(1)) node.kill()
    await runtime.sleep(20_000)
    expect(liveConnection(kv).current.status).toBe('connected')
    expect(statuses).toEqual(statuses.map(() => ['loading', 'live', 'stale']))
  })
})
