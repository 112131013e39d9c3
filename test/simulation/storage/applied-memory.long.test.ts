import { describe, expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { heldRowBytes } from '../../support/simulation/invariants/memory.ts'
import {
  keyIn,
  ONE_NODE,
  PARTITIONS,
  type Program,
  runProgram
} from '../../support/simulation/program.ts'
import { setFreeBytes } from '../faults/disk-space.ts'
import { serverOf } from '../logs/fixture.ts'
import { MIB, WITH_HISTORY } from './history-fixture.ts'

// Goal: whatever an entry copies, applying it holds a bounded amount of memory and loses nothing.
// Method: run each operation on values that together exceed the limit many times. MemoryInvariants
// checks each entry, and the other invariants compare the replicas.

const VALUE_BYTES = 20_000
const KEYS = Array.from({ length: 40 }, (_, i) => `key${10 + i}`)
const LIMITS = { rowMemoryBytesMax: 2 * VALUE_BYTES }
const ONE_LOG = { ...ONE_NODE, logs: 1 }
const WAIT_MS = 3_000

const contentOf = (key: string, bytes = VALUE_BYTES): string => key.padEnd(bytes, key)
const forAll = (call: (key: string) => Promise<unknown>) => Promise.all(KEYS.map(call))
const seed = (): string => expect.getState().currentTestName ?? ''

async function fill({ clients: [kv], runtime }: Program): Promise<KeyMesh> {
  for (const key of KEYS) await kv.put(key, contentOf(key))
  await runtime.sleep(WAIT_MS)
  return kv
}

const OPERATIONS: Record<string, (kv: KeyMesh) => Promise<unknown>> = {
  deletes: (kv) => forAll((key) => kv.delete(key)),
  puts: (kv) => forAll((key) => kv.put(key, 'small')),
  touches: (kv) => forAll((key) => kv.touch(key, 3_600_000)),
  expiries: (kv) => forAll((key) => kv.touch(key, 1_500)),
  'a batch': (kv) => kv.batch(KEYS.map((key) => ({ delete: key }))),
  'a clear': (kv) => kv.clear({ prefix: 'key' })
}

describe.each(Object.entries(OPERATIONS))('%s of large values', (_, change) => {
  test.each([1, PARTITIONS])('under two snapshots, in %i logs', (logs) =>
    runProgram(seed(), { logs, limits: LIMITS }, async (program) => {
      const kv = await fill(program)
      const snapshots = [await kv.snapshot(), await kv.snapshot()]
      await change(kv)
      await program.runtime.sleep(WAIT_MS)
      for (const snapshot of snapshots)
        for (const key of KEYS) expect(await snapshot.get(key)).toBe(contentOf(key))
    })
  )

  test('with history, followed by a rewind', () =>
    runProgram(seed(), { ...WITH_HISTORY, logs: 1, limits: LIMITS }, async (program) => {
      const kv = await fill(program)
      const present = await kv.snapshot()
      await present.close()
      await change(kv)
      await program.runtime.sleep(WAIT_MS)
      const earlier = await kv.snapshot({ at: present.cursor as string })
      for (const key of KEYS) expect(await earlier.get(key)).toBe(contentOf(key))
    }))
})

test('the end of a lock expires its large values', () =>
  runProgram(seed(), { ...WITH_HISTORY, limits: LIMITS }, async ({ clients: [kv], runtime }) => {
    const lease = await kv.lock('{a}')
    for (const key of KEYS) await kv.put(`{a}${key}`, contentOf(key), { lease })
    await runtime.sleep(WAIT_MS)
    await lease.release()
    expect(await kv.has(`{a}${KEYS[0]}`)).toBe(false)
  }))

test('deletes need neither memory nor spill files for their copies', () =>
  runProgram(seed(), { ...ONE_LOG, ...WITH_HISTORY, limits: LIMITS }, async (program) => {
    const kv = await fill(program)
    const [node] = program.cluster.nodes
    if (node === undefined) throw new Error('no node')
    // The disk has room for the copies, but less than spill files must leave.
    setFreeBytes(node, 240 * MIB)
    await kv.snapshot()
    const server = serverOf(node)
    let [unflushedBytes, heldBytes] = [0, 0]
    program.cluster.invariants.subscribe(() => {
      unflushedBytes = Math.max(unflushedBytes, server.services.flusher.unflushedBytes)
      heldBytes = Math.max(heldBytes, heldRowBytes(server))
    })
    await kv.batch(KEYS.map((key) => ({ delete: key })))
    expect(unflushedBytes).toBeGreaterThan(2 * KEYS.length * VALUE_BYTES)
    expect(heldBytes).toBeLessThan(2 * LIMITS.rowMemoryBytesMax)
  }))

test('touches do not pile up in the history of watches, and spare those of other keys', () => {
  const limits = { nodeRecentBytesMax: MIB }
  return runProgram(seed(), { ...ONE_LOG, limits }, async (program) => {
    const [kv] = program.clients
    await kv.put('key', contentOf('key', 1_000_000))
    const watch = await kv.watch({ prefix: 'other' })
    const firstKey = (async () => {
      for await (const event of watch) if (event.type !== 'progress') return event.key
      return undefined
    })()
    await program.runtime.sleep(100)
    await Promise.all(Array.from({ length: 100 }, () => kv.touch('key', 3_600_000)))
    await kv.put('other', 'value')
    expect(await firstKey).toBe('other')
  })
})

test('fenced touches in two phases keep only a few values in their intents', () =>
  runProgram(seed(), { ...ONE_NODE, logs: PARTITIONS }, async ({ clients: [kv], cluster }) => {
    const keys = KEYS.slice(20).map((key) => keyIn(PARTITIONS - 1, `${key}-`))
    for (const key of keys) await kv.put(key, contentOf(key, 1_000_000))
    const fence = await kv.lock(keyIn(0, 'lock'))
    let partsMax = 0
    cluster.invariants.subscribe(({ states }) => {
      partsMax = Math.max(partsMax, states.get(PARTITIONS)?.transactions.counts.parts ?? 0)
    })
    await Promise.all(keys.map((key) => kv.touch(key, 3_600_000, { fence })))
    expect(partsMax).toBeGreaterThan(0)
    expect(partsMax).toBeLessThanOrEqual(5)
  }))
