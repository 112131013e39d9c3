import { expect, test } from 'vitest'
import { type Random, seededRandom } from '../../../src/base/platform/random.ts'
import { compareBytes, startsWith } from '../../../src/base/protocol/bytes.ts'
import { KEY_BYTES_MAX } from '../../../src/base/protocol/limits.ts'
import type { ScanOptions } from '../../../src/client/api/api.ts'
import type { Entry } from '../../../src/client/api/key-api.ts'
import { bytes } from '../../../src/client/codecs/codecs.ts'
import { mirror } from '../../../src/client/watches/mirror.ts'
import { ONE_NODE, runProgram } from '../../support/simulation/program.ts'

// Goal: scans match a sorted map even if pages end at unusual keys. Method: the keys consist of the
// bytes that the key index escapes or that bound a range, and large values end the pages early.

const KEY_BYTES = [0, 1, 0xff]
const STEPS = 100

interface Stored {
  readonly key: Uint8Array
  readonly length: number
}

function drawKey(random: Random): Uint8Array {
  const drawByte = (): number => KEY_BYTES[random.below(KEY_BYTES.length)] as number
  const head = Uint8Array.from({ length: 1 + random.below(3) }, drawByte)
  if (random.below(4) > 0) return head
  const key = new Uint8Array(KEY_BYTES_MAX - random.below(2)).fill(drawByte())
  key.set(head)
  return key
}

function drawValue(random: Random): Uint8Array {
  const draw = random.below(20)
  return new Uint8Array(draw === 0 ? 1_000_000 : draw < 4 ? 150_000 : random.below(1_000))
}

const nameOf = (key: Uint8Array): string => `${key.subarray(0, 4).join()} of ${key.length}`
const textOf = ({ key, length }: Stored): string => `${nameOf(key)}: ${length}`

async function textsOf(entries: AsyncIterable<Entry<Uint8Array>>): Promise<string[]> {
  const texts: string[] = []
  for await (const { keyBytes: key, value } of entries)
    texts.push(textOf({ key, length: value.length }))
  return texts
}

function drawRange(random: Random): Pick<ScanOptions, 'prefix' | 'start' | 'end'> {
  return {
    ...(random.below(3) === 0 && { prefix: drawKey(random).subarray(0, 1) }),
    ...(random.below(2) === 0 && { start: drawKey(random) }),
    ...(random.below(3) === 0 && { end: drawKey(random) })
  }
}

function selected(model: Iterable<Stored>, range: ReturnType<typeof drawRange>): Stored[] {
  const { prefix, start, end } = range as Record<string, Uint8Array | undefined>
  return [...model]
    .filter(({ key }) => prefix === undefined || startsWith(key, prefix))
    .filter(({ key }) => start === undefined || compareBytes(key, start) >= 0)
    .filter(({ key }) => end === undefined || compareBytes(key, end) < 0)
    .sort((a, b) => compareBytes(a.key, b.key))
}

test.each([
  { ...ONE_NODE, partitions: 128, logs: 2 },
  { ...ONE_NODE, partitions: 8, logs: 2 },
  { nodes: 6, partitions: 16, logs: 4 }
])('binary and long keys in $partitions partitions', async (shape) => {
  const seed = `extremes ${shape.partitions}`
  await runProgram(seed, shape, async ({ clients: [client], runtime }) => {
    const kv = client.namespace('', { codec: bytes })
    const random = seededRandom(seed)
    const model = new Map<string, Stored>()
    for (let step = 0; step < STEPS; step++) {
      const [key, other, value] = [drawKey(random), drawKey(random), drawValue(random)]
      if (nameOf(key) === nameOf(other)) continue
      // The scans below often find the intents of this transaction.
      const isDelete = random.below(3) === 0
      await kv.batch([
        { put: key, value },
        isDelete ? { delete: other } : { put: other, value: key }
      ])
      model.set(nameOf(key), { key, length: value.length })
      if (isDelete) model.delete(nameOf(other))
      else model.set(nameOf(other), { key: other, length: key.length })
      if (random.below(4) === 0) await runtime.sleep(600)

      const range = drawRange(random)
      const [reverse, limit] = [random.below(2) === 0, 1 + random.below(30)]
      const inRange = selected(model.values(), range).map(textOf)
      const expected = (reverse ? inRange.reverse() : inRange).slice(0, limit)
      const options = { ...range, reverse, limit }
      const kind = random.below(4)
      if (kind === 0) expect(await kv.count(range)).toBe(inRange.length)
      else if (kind === 1)
        expect(await kv.transaction((tx) => textsOf(tx.scan(options)))).toEqual(expected)
      else {
        const consistency = kind === 2 ? 'session' : 'strong'
        expect(await textsOf(kv.scan({ ...options, consistency }))).toEqual(expected)
      }
    }
    const prefixes = KEY_BYTES.map((byte) => Uint8Array.of(byte))
    const all = [...model.values()].map(textOf).sort()
    for (const reverse of [false, true])
      expect((await textsOf(kv.scan({ prefixes, reverse }))).sort()).toEqual(all)
    await using copy = await mirror(kv, { prefix: Uint8Array.of(0) })
    expect(copy.size).toBe(selected(model.values(), { prefix: Uint8Array.of(0) }).length)
  })
})

test('a scan returns values that exceed one reply', async () => {
  const shape = { ...ONE_NODE, partitions: 64 }
  await runProgram('large values', shape, async ({ clients: [client] }) => {
    const kv = client.namespace('', { codec: bytes })
    const stored = Array.from({ length: 9 }, (_, i) => ({
      key: Uint8Array.of(i),
      length: 900_000
    }))
    for (const { key, length } of stored) await kv.put(key, new Uint8Array(length))
    expect(await textsOf(kv.scan({}))).toEqual(stored.map(textOf))
    expect(await textsOf(kv.scan({ reverse: true }))).toEqual(stored.map(textOf).reverse())
  })
})
