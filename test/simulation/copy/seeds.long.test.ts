import { expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { hasCode, isTemporary } from '../../../src/client/calls/promises.ts'
import { clusterMapOf } from '../../../src/client/keys/scan.ts'
import { formatMomentCursor } from '../../../src/client/operations/moments/moment-cursor.ts'
import type { Cursor } from '../../../src/layers/copy/cursor.ts'
import { copy } from '../../../src/layers/copy/index.ts'
import { scaled, seeds } from '../../scale.ts'
import { CURSOR, contentsOf, listOf, ONCE, ROUTE, withSites } from './sites.ts'

const THREE_NODES = { nodes: 3, replicas: 3, partitions: 4 }
const SEVERAL_LOGS = { nodes: 4, replicas: 3, partitions: 8 }
const WRITES = 80

test.each(seeds(scaled(1, 20)))(
  'under faults, each complete state of the target is a moment of the source, seed %i',
  (seed) =>
    withSites(`copy ${seed}`, async (start, runtime) => {
      const source = await start(seed % 2 === 0 ? THREE_NODES : {})
      const target = await start([{}, SEVERAL_LOGS, THREE_NODES][seed % 3])
      const from = await presentOf(target.kv)
      for (let i = 0; i < 10; i++) await write(source.kv)
      const stop = new AbortController()
      // A copier that crashes leaves its commit in flight.
      const copiers = [1, 2].map(async () => {
        const centre = await target.cluster.connect()
        await source.cluster.spawn((edge) => copy(edge, centre, { ...ROUTE, signal: stop.signal }))
      })
      const load = async (): Promise<void> => {
        for (const site of [source, target]) site.startFaults()
        for (let i = 0; i < WRITES; i++) {
          await write(source.kv)
          await runtime.sleep(runtime.random() * 8 * i)
        }
        await Promise.all([source.cluster.heal(), target.cluster.heal()])
        await source.kv.put('out/last', 1)
        while (!(await target.kv.has('site/7/last', { timeout: 60_000 }))) await runtime.sleep(500)
        stop.abort()
      }
      await Promise.all([load(), intrude(await target.cluster.connect(), stop.signal), ...copiers])
      await copy(source.kv, target.kv, ONCE)
      expect(await contentsOf(target.kv)).toEqual(await contentsOf(source.kv, ROUTE.prefix))
      expect(await checkStates(source.kv, target.kv, from)).toBeGreaterThan(5)
    })
)

async function write(kv: KeyMesh): Promise<void> {
  const keyOf = (kind: string): string => `out/${kind}${Math.floor(kv.runtime.random() * 6)}`
  try {
    await kv.batch([
      { increment: keyOf('account'), by: 3 },
      { increment: keyOf('account'), by: -3 },
      { put: keyOf('item'), value: kv.runtime.random() },
      { delete: keyOf('item') }
    ])
  } catch (error) {
    if (!isTemporary(error) && !hasCode(error, 'contention')) throw error
  }
}

/** Keeps writing to the copy from its first commit on. No such write may succeed. */
async function intrude(kv: KeyMesh, stop: AbortSignal): Promise<void> {
  const { runtime } = kv
  const keyOf = (): string => `${ROUTE.toPrefix}item${Math.floor(runtime.random() * 6)}`
  for (let isCopied = false; !stop.aborted; await runtime.sleep(runtime.random() * 500)) {
    try {
      isCopied ||= await kv.has(CURSOR)
      if (!isCopied) continue
      if (runtime.random() < 0.5) await kv.put(keyOf(), 'wrong')
      else await kv.batch([{ put: `own/${runtime.random()}`, value: 1 }, { delete: keyOf() }])
      expect.unreachable('the target has accepted a write')
    } catch (error) {
      if (!isTemporary(error) && !hasCode(error, 'forbidden')) throw error
    }
  }
}

async function presentOf(kv: KeyMesh): Promise<string> {
  for await (const { cursor } of kv.changes()) return cursor
  throw new Error('the feed has ended')
}

/** Compares the target after each of its commits with the source, and returns how often. */
async function checkStates(source: KeyMesh, target: KeyMesh, from: string): Promise<number> {
  const map = clusterMapOf(internalsOf(source, 'the test').context)
  const batches = await listOf(target.changes({ from, until: await presentOf(target) }))
  const events = batches.flatMap((batch) => batch.events)
  const state = new Map<string, unknown>()
  let [count, lastStamp] = [0, 0]
  for (const commit of Map.groupBy(events, ({ time }) => time).values()) {
    for (const event of commit) {
      if (event.type === 'put') state.set(event.key, event.value)
      else state.delete(event.key)
    }
    const { complete, position } = state.get(CURSOR) as Cursor & { readonly complete: boolean }
    state.delete(CURSOR)
    expect(position.stamp).toBeGreaterThanOrEqual(lastStamp)
    lastStamp = position.stamp
    if (!complete) continue
    await using snapshot = await source.snapshot({ at: formatMomentCursor(map, position.stamp) })
    const copied = [...state].map(([key, value]) => [key.slice(ROUTE.toPrefix.length), value])
    expect(Object.fromEntries(copied)).toEqual(await contentsOf(snapshot, ROUTE.prefix))
    count++
  }
  return count
}
