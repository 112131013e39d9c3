import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import { loadHash, partitionOf } from '../../src/base/protocol/partitioning.ts'
import { openClient } from '../rig/keymesh.ts'

export const FOLDERS = [
  'user:',
  'cart:',
  'config/',
  'job:',
  'order:',
  'seat:',
  'session:',
  'stock:'
]

const BATCH_KEYS = 500
const TIMEOUT_MS = 120_000
const LOCK_TTL_MS = 3_600_000

export function keyOf(i: number): string {
  const folder = FOLDERS[i % FOLDERS.length]
  return `${folder}${Math.floor(i / FOLDERS.length)}${folder === 'cart:' ? ':items' : ''}`
}

const valueFor = (i: number) =>
  Buffer.from(JSON.stringify({ id: i, token: crypto.randomUUID(), note: 'x'.repeat(30) }))

async function forEach<T>(
  items: IterableIterator<T>,
  workers: number,
  run: (item: T) => Promise<unknown>
): Promise<void> {
  const work = async (): Promise<void> => {
    for (const item of items) await run(item)
  }
  await Promise.all(Array.from({ length: workers }, work))
}

/**
 * Each batch has keys of one partition, so that it needs no two-phase commit. The partitions are
 * filled one after the other, which leaves LevelDB little to compact.
 */
function* batchesOf(keys: number, partitions: number): Generator<number[]> {
  const byPartition = Array.from({ length: partitions }, (): number[] => [])
  for (let i = 0; i < keys; i++)
    byPartition[partitionOf(Buffer.from(keyOf(i)), partitions)]?.push(i)
  for (const numbers of byPartition) while (numbers.length > 0) yield numbers.splice(0, BATCH_KEYS)
}

export async function fillCluster(
  { seeds, urls }: ProcessCluster,
  { partitions, keys, locks }: Readonly<Record<'partitions' | 'keys' | 'locks', number>>
): Promise<void> {
  await loadHash()
  // Hashing blocks this process for seconds, so it is done before the client connects.
  const batches = [...batchesOf(keys, partitions)]
  const kv = await openClient(seeds)
  await forEach(batches.values(), 8, (batch) =>
    kv.batch(
      batch.map((i) => ({ put: keyOf(i), value: valueFor(i) })),
      { timeout: TIMEOUT_MS }
    )
  )
  await kv.close()
  // A lock that is taken over HTTP stays held without a client that renews it.
  await forEach(new Array(locks).keys(), 64, async (i) => {
    const body = JSON.stringify({ owner: `worker-${i}`, ttl: LOCK_TTL_MS })
    const response = await fetch(
      `${urls[i % urls.length]}/v1/locks/lock:${i}?timeout=${TIMEOUT_MS}`,
      { method: 'POST', body }
    )
    const text = await response.text()
    if (!response.ok) throw new Error(`cannot acquire a lock: ${text}`)
  })
}
