import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import {
  hash64,
  hash64InPieces,
  hashedPart,
  partitionOf
} from '../../../../../src/base/protocol/keys/partitioning.ts'

// Clients of every version and language must agree with the documented test vectors.

const page = readFileSync(
  new URL('../../../../../docs/contributing/wire-format.md', import.meta.url),
  'utf8'
)
const vectors = [
  ...page.matchAll(/^\| `(.+)` \| `(.+)` \| `([0-9a-f]{16})` \| (\d+) \| (\d+) \|$/gm)
].map(([, key = '', part = '', hash = '', of64 = '', of4096 = '']) => {
  return { key, part, hash, of64, of4096 }
})

test('the documentation lists 12 test vectors', () => {
  expect(vectors.length).toBe(12)
})

test.each(vectors)('$key', ({ key, part, hash, of64, of4096 }) => {
  const bytes = utf8(key)
  expect(utf8Text(hashedPart(bytes))).toBe(part)
  expect(hash64(utf8(part))).toBe(BigInt(`0x${hash}`))
  expect(partitionOf(bytes, 64)).toBe(Number(of64))
  expect(partitionOf(bytes, 4_096)).toBe(Number(of4096))
})

test('empty and binary input have the reference hashes', () => {
  expect(hash64(new Uint8Array(0))).toBe(0xef46db3751d8e999n)
  expect(hash64(Uint8Array.of(0))).toBe(0xe934a84adb052768n)
  expect(partitionOf(Uint8Array.of(0xff, 0xfe), 64)).toBe(7)
})

test('doubling the number of partitions splits each in two', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ minLength: 1 }), fc.nat(16), (key, bits) => {
      const coarse = partitionOf(key, 2 ** bits)
      expect(coarse).toBeLessThan(2 ** bits)
      expect(partitionOf(key, 2 ** (bits + 1)) >>> 1).toBe(coarse)
    })
  )
})

test('keys spread evenly', () => {
  const counts = new Map<number, number>()
  for (let i = 0; i < 64_000; i++) {
    const partition = partitionOf(utf8(`user:${i}`), 64)
    counts.set(partition, (counts.get(partition) ?? 0) + 1)
  }
  expect(counts.size).toBe(64)
  expect(Math.min(...counts.values())).toBeGreaterThan(850)
  expect(Math.max(...counts.values())).toBeLessThan(1_150)
})

test('the number of partitions must be a power of two', () => {
  for (const partitions of [0, 3, 63, -1]) {
    expect(() => partitionOf(utf8('a'), partitions)).toThrow(/power of two/)
  }
})

test('hashing in pieces gives the same result without more WebAssembly memory', () => {
  const bytes = randomBytes(7_000_000)
  const inputs = [0, 64_511, 64_512, 64_513, 129_024, bytes.length].map((length) =>
    bytes.subarray(0, length)
  )
  // External memory includes that of WebAssembly, which never shrinks.
  const before = process.memoryUsage().external
  const hashes = inputs.map(hash64InPieces)
  expect(process.memoryUsage().external - before).toBeLessThan(1_000_000)
  expect(hashes).toEqual(inputs.map(hash64))
})
