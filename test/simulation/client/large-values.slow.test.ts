import { crc32 } from 'node:zlib'
import { expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { bytes } from '../../../src/client/codecs/codecs.ts'
import { simulate } from '../../../src/testing/index.ts'
import { scaled, seeds } from '../../scale.ts'
import { runProgram } from '../../support/simulation/program.ts'

// Clients and nodes free large buffers. Goal: nobody can tell.

const SIZES = [4_096, 16_383, 16_384, 64_000, 200_000]
const CONSISTENCIES = ['strong', 'session', 'eventual'] as const
const random = seededRandom('large values')
const summaryOf = (value: Uint8Array | undefined): string =>
  value === undefined ? 'absent' : `${value.length} bytes, CRC ${crc32(value)}`

/** Writes values, and keeps what it gets, to look at it again in the end. */
class Caller {
  readonly kv: KeyMesh<Uint8Array>
  readonly #written = new Map<string, string>()
  readonly #held: (readonly [value: Uint8Array, summary: string])[] = []

  constructor(kv: KeyMesh) {
    this.kv = kv.namespace('', { codec: bytes })
  }

  /** Reuses its array as soon as the call has returned a promise. */
  async put(key: string, size: number): Promise<void> {
    const value = random.bytes(size)
    this.#written.set(key, summaryOf(value))
    const put = this.kv.put(key, value)
    value.fill(7)
    this.#held.push([value, summaryOf(value)])
    await put
  }

  hold(key: string, value: Uint8Array | undefined): void {
    expect(summaryOf(value)).toBe(this.#written.get(key))
    expect(value?.buffer.byteLength).toBe(value?.length)
    this.#held.push([value as Uint8Array, summaryOf(value)])
  }

  expectUnchanged(): void {
    for (const [value, summary] of this.#held) expect(summaryOf(value)).toBe(summary)
  }
}

test('values stay as they are in all later calls, before and after their flush', async () => {
  await runProgram('holding', {}, async ({ clients: [client], runtime }) => {
    const caller = new Caller(client)
    const { kv } = caller
    const keys = SIZES.map(String)
    const events = kv.watch({ initial: 'empty' })
    while ((await events.next()).value?.type !== 'synced');
    for (const key of keys) await caller.put(key, Number(key))
    for (const waitMs of [100, 3_000, 0]) {
      await runtime.sleep(waitMs)
      for (const key of keys) {
        const reads = CONSISTENCIES.map((consistency) => kv.get(key, { consistency }))
        for (const value of await Promise.all([...reads, kv.get(key)])) caller.hold(key, value)
        expect(await kv.has(key)).toBe(true)
        caller.hold(key, (await kv.getEntry(key))?.value)
        await kv.transaction(async (tx) => {
          for (const source of [kv, kv, tx]) caller.hold(key, await source.get(key))
        })
        ;(await kv.get(key))?.fill(0)
      }
      for await (const { key, value } of kv.scan()) caller.hold(key, value)
    }
    for (let left = keys.length; left > 0;) {
      const { value: event } = await events.next()
      if (event?.type !== 'put') continue
      caller.hold(event.key, event.value)
      left--
    }
    caller.expectUnchanged()
  })
})

test.each(seeds(scaled(4, 40)))(
  'values survive retries, with the faults of seed %i',
  async (seed) => {
    await simulate({ seed, faults: 'all', timeout: 120_000 }, async ({ clients, sleep }) => {
      const use = async (client: KeyMesh, i: number): Promise<void> => {
        const caller = new Caller(client)
        for (const size of [...SIZES, ...SIZES]) {
          await caller.put(`${i}/${size}`, size)
          await sleep(500)
          caller.hold(`${i}/${size}`, await caller.kv.get(`${i}/${size}`))
        }
        caller.expectUnchanged()
      }
      await Promise.all(clients.map(use))
    })
  }
)

test('a follower that catches up by a snapshot gets values that were being read', async () => {
  const limits = { logBytesMax: 256 * 1024, segmentBytes: 64 * 1024 }
  await runProgram('snapshot', { limits, logs: 1 }, async ({ clients, cluster, runtime }) => {
    const caller = new Caller(clients[0])
    const keys = Array.from({ length: 20 }, (_, i) => `key ${i}`)
    const lagging = cluster.nodes.find(({ server }) => !server?.nodeReplicas.get(1)?.isLeader)
    lagging?.kill(false)
    for (const key of keys) await caller.put(key, 64_000)
    await runtime.sleep(5_000)
    lagging?.boot()
    for (let round = 0; round < 5; round++) {
      for (const key of keys) caller.hold(key, await caller.kv.get(key))
      await runtime.sleep(1_000)
    }
    const sent = cluster.nodes.map(({ server }) => server?.services.snapshots.counts.sent ?? 0)
    expect(Math.max(...sent)).toBeGreaterThan(0)
    const view = (group: number) => lagging?.server?.nodeReplicas.get(group)?.tryRead()
    for (const key of keys) {
      const records = [1, 2, 3, 4].map((group) => view(group)?.peek(Buffer.from(key)))
      caller.hold(key, records.find((record) => record !== undefined)?.value.slice())
    }
    caller.expectUnchanged()
  })
})
