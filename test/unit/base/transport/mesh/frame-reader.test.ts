import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { Malformed } from '../../../../../src/base/protocol/bytes.ts'
import { FrameReader } from '../../../../../src/base/transport/mesh/frame-reader.ts'

function framed(...frames: readonly Uint8Array[]): Buffer {
  return Buffer.concat(
    frames.flatMap((frame) => {
      const prefix = Buffer.alloc(4)
      prefix.writeUInt32BE(frame.length)
      return [prefix, frame]
    })
  )
}

function read(chunks: Iterable<Uint8Array>, bytesMax = 1_000): Uint8Array[] {
  const reader = new FrameReader(bytesMax)
  const frames: Uint8Array[] = []
  for (const chunk of chunks) reader.feed(chunk, (frame) => frames.push(frame) > 0)
  return frames
}

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')

const texts = (frames: readonly Uint8Array[]): string[] =>
  frames.map((frame) => Buffer.from(frame).toString())

test('frames are reassembled however the stream is split', async () => {
  const frame = fc.uint8Array({ maxLength: 300 })
  await fc.assert(
    fc.property(fc.array(frame, { maxLength: 20 }), fc.array(fc.nat(40)), (frames, cuts) => {
      const stream = framed(...frames)
      const chunks: Uint8Array[] = []
      let offset = 0
      for (const length of [...cuts, stream.length]) {
        chunks.push(stream.subarray(offset, offset + length))
        offset += length
      }
      expect(read(chunks).map((bytes) => [...bytes])).toEqual(frames.map((bytes) => [...bytes]))
    })
  )
})

test('frames are reassembled from single bytes', () => {
  const stream = framed(Buffer.from('one'), Buffer.alloc(0), Buffer.from('three'))
  expect(texts(read([...stream].map((byte) => Uint8Array.of(byte))))).toEqual(['one', '', 'three'])
})

test('an oversized frame is rejected as soon as its prefix arrives', () => {
  expect(read([framed(new Uint8Array(1_000))]).length).toBe(1)
  expect(() => read([framed(new Uint8Array(1_001)).subarray(0, 4)])).toThrow(Malformed)
  const prefix = [0xff, 0xff, 0xff, 0xff].map((byte) => Uint8Array.of(byte))
  expect(() => read(prefix)).toThrow(Malformed)
})

test('the bound may change between two frames of one chunk', () => {
  const reader = new FrameReader(4)
  const seen: number[] = []
  reader.feed(framed(new Uint8Array(4), new Uint8Array(50)), (frame) => {
    reader.bytesMax = 50
    return seen.push(frame.length) > 0
  })
  expect(seen).toEqual([4, 50])
})

test('reading stops when the callback returns false', () => {
  const seen: string[] = []
  new FrameReader(100).feed(framed(Buffer.from('a'), Buffer.from('b')), (frame) => {
    seen.push(Buffer.from(frame).toString())
    return false
  })
  expect(seen).toEqual(['a'])
})

test('a frame is a plain Uint8Array that retains at most four times its size', () => {
  const chunk = framed(new Uint8Array(10), new Uint8Array(500))
  for (const frame of read([chunk])) {
    expect(frame.buffer.byteLength).toBeLessThanOrEqual(frame.length * 4)
    expect(frame.constructor).toBe(Uint8Array)
  }
})

test('a large frame shares its buffer with no other', () => {
  const [first, second] = read([framed(Buffer.alloc(16_384, 1), Buffer.alloc(16_384, 2))], 16_384)
  expect(first?.buffer === second?.buffer).toBe(false)
})

test('a large frame in small chunks is copied only once', () => {
  // Copying on every chunk would move 40 GiB, and the test would time out.
  const stream = framed(new Uint8Array(9 * 1024 * 1024))
  const chunks: Uint8Array[] = []
  for (let i = 0; i < stream.length; i += 1_024) chunks.push(stream.subarray(i, i + 1_024))
  expect(read(chunks, 10 * 1024 * 1024)[0]?.length).toBe(9 * 1024 * 1024)
})

test('a frame that follows a split frame in one chunk is not copied', () => {
  const reader = new FrameReader(100)
  const frames: Uint8Array[] = []
  const collect = (frame: Uint8Array): boolean => frames.push(frame) > 0
  const chunk = Uint8Array.of(2, 0, 0, 0, 3, 7, 8, 9)
  reader.feed(Uint8Array.of(0, 0, 0, 2, 1), collect)
  reader.feed(chunk, collect)
  expect(frames).toEqual([Uint8Array.of(1, 2), Uint8Array.of(7, 8, 9)])
  expect(frames[1]?.buffer).toBe(chunk.buffer)
})

test.each([1_000, 30_000])('a gate admits or skips large frames in pieces of %i bytes', (step) => {
  const reader = new FrameReader(100_000)
  const events: string[] = []
  const record = (bytes: Uint8Array): boolean => events.push(`${bytes.length} of ${bytes[0]}`) > 0
  reader.gate = {
    admit: (bytes) => (bytes > 90_000 ? undefined : () => events.push('released')),
    onSkipped: record
  }
  const stream = framed(...[100_000, 5_000, 80_000, 80_000].map((size, i) => Buffer.alloc(size, i)))
  for (let at = 0; at < 240_000; at += step) reader.feed(stream.subarray(at, at + step), record)
  reader.reset()
  expect(events).toEqual(['16384 of 0', '5000 of 1', 'released', '80000 of 2', 'released'])
})

test('owned chunks are all freed, and no frame loses its bytes', async () => {
  const random = seededRandom('owned chunks')
  const size = fc.oneof(fc.nat(8), fc.nat(30_000))
  const cut = fc.tuple(fc.oneof(fc.nat(5), fc.nat(40_000)), fc.boolean())
  await fc.assert(
    fc.property(fc.array(size, { maxLength: 6 }), fc.array(cut), (sizes, cuts) => {
      const sent = sizes.map((length) => random.bytes(length))
      let rest: Uint8Array = framed(...sent)
      const reader = new FrameReader(30_000)
      const frames: Uint8Array[] = []
      const collect = (frame: Uint8Array): boolean => frames.push(frame) > 0
      const owned: Uint8Array[] = []
      for (const [length, isOwned] of [...cuts, [rest.length, true] as const]) {
        const chunk = rest.subarray(0, length)
        rest = rest.subarray(length)
        if (isOwned) {
          const buffer = new Uint8Array(4_096 + chunk.length)
          buffer.set(chunk)
          owned.push(buffer)
          reader.feedOwned(buffer.subarray(0, chunk.length), buffer, collect)
        } else reader.feed(chunk, collect)
      }
      expect(frames.map(hex)).toEqual(sent.map(hex))
      expect(owned.filter(({ length }) => length > 0).length).toBe(0)
    })
  )
})
