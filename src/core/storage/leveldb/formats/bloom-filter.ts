import { ByteWriter } from '../../../../base/protocol/bytes.ts'
import { fixed32At, writeFixed32 } from './little-endian.ts'

// Reads and writes the filter block of a table. The constants are those of LevelDB's format.

export const FILTER_NAME = 'filter.leveldb.BuiltinBloomFilter2'
const BITS_PER_KEY = 10
const PROBES = 6
/** One filter covers the blocks that begin within 2^11 bytes of the file. */
const RANGE_BITS = 11
/** The last two fields of a filter block. */
const TRAILER_BYTES = 5
const HASH_SEED = 0xbc9f1d34
const HASH_FACTOR = 0xc6a4a793

export interface FilteredBlock {
  readonly offset: number
  /** The `keyHash` of each key. Undefined if the keys are unknown, so that any key may match. */
  readonly hashes: readonly number[] | undefined
}

export function keyHash(key: Uint8Array): number {
  let hash = HASH_SEED ^ Math.imul(key.length, HASH_FACTOR)
  for (let at = 0; at < key.length; at += 4) {
    const isWhole = at + 4 <= key.length
    hash = Math.imul(hash + fixed32At(key, at), HASH_FACTOR)
    hash ^= hash >>> (isWhole ? 16 : 24)
  }
  return hash >>> 0
}

/** Layout: filters · the offset of each u32 · the offset of those offsets u32 · RANGE_BITS u8. */
export function filterBlock(blocks: readonly FilteredBlock[]): Uint8Array {
  const ranges: FilteredBlock[][] = []
  for (const block of blocks) {
    while (ranges.length <= block.offset >>> RANGE_BITS) ranges.push([])
    ranges.at(-1)?.push(block)
  }
  const writer = new ByteWriter()
  const offsets: number[] = []
  for (const range of ranges) {
    offsets.push(writer.length)
    if (range.length > 0) writer.raw(filterBits(range)).u8(PROBES)
  }
  for (const offset of [...offsets, writer.length]) writeFixed32(writer, offset)
  return writer.u8(RANGE_BITS).finish()
}

function filterBits(blocks: readonly FilteredBlock[]): Uint8Array {
  if (blocks.some(({ hashes }) => hashes === undefined)) return Uint8Array.of(0xff)
  const all = blocks.flatMap(({ hashes = [] }) => hashes)
  const bits = new Uint8Array(Math.max(8, Math.ceil((all.length * BITS_PER_KEY) / 8)))
  for (const hash of all) addToFilter(bits, hash)
  return bits
}

export function addToFilter(bits: Uint8Array, hash: number): void {
  for (let probe = 0; probe < PROBES; probe++) {
    const bit = probedBit(hash, probe, bits.length)
    bits[bit >>> 3] = (bits[bit >>> 3] as number) | (1 << (bit & 7))
  }
}

/** False only if `hash` was not added to the filter that `bytes` have from `start` to `end`. */
export function filterHas(bytes: Uint8Array, hash: number, start = 0, end = bytes.length): boolean {
  for (let probe = 0; probe < PROBES; probe++) {
    const bit = probedBit(hash, probe, end - start)
    if (((bytes[start + (bit >>> 3)] as number) & (1 << (bit & 7))) === 0) return false
  }
  return true
}

function probedBit(hash: number, probe: number, filterBytes: number): number {
  const stride = (hash >>> 17) | (hash << 15)
  return ((hash + probe * stride) >>> 0) % (8 * filterBytes)
}

/** An intact filter block, in the layout of `filterBlock`. */
export class BloomFilters {
  readonly contents: Uint8Array
  /** Where the filters end, and their offsets begin. */
  readonly #offsetsAt: number

  constructor(contents: Uint8Array) {
    this.contents = contents
    this.#offsetsAt = fixed32At(contents, contents.length - TRAILER_BYTES)
  }

  /** The bytes on which lookups rely in the data blocks at the offsets `first` to `last`. */
  partsOf(first: number, last: number): readonly (readonly [start: number, end: number])[] {
    const { contents } = this
    const [from, to] = [this.#entryOf(first), this.#entryOf(last) + 4]
    return [
      [fixed32At(contents, from), fixed32At(contents, to)],
      [from, to + 4],
      [contents.length - TRAILER_BYTES, contents.length]
    ]
  }

  #entryOf(blockOffset: number): number {
    return this.#offsetsAt + 4 * (blockOffset >>> RANGE_BITS)
  }

  /** False only if the data block at `blockOffset` has no key with this `keyHash`. */
  mayContain(blockOffset: number, hash: number): boolean {
    const entry = this.#entryOf(blockOffset)
    const [start, end] = [fixed32At(this.contents, entry), fixed32At(this.contents, entry + 4)]
    return filterHas(this.contents, hash, start, end - 1)
  }
}
