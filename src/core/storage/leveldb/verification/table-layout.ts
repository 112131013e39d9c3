import { firstIndex } from '../../../../base/platform/binary-search.ts'
import { crc32 } from '../../../../base/platform/crc32.ts'
import { ByteReader, equalBytes } from '../../../../base/protocol/bytes.ts'
import { BloomFilters } from '../formats/bloom-filter.ts'
import {
  BLOCK_TRAILER_BYTES,
  isIntactBlock,
  type ReadFile,
  TableIndex,
  withoutSuffix
} from '../formats/file-formats.ts'
import { BlockReader } from '../formats/table-reader.ts'

/** A layout has a separator only after this many times its length in blocks. */
const BYTES_PER_SEPARATOR_BYTE = 16
/** How long a check of an index holds, for those reads that need not repeat it. */
const INDEX_TRUSTED_MS = 1_000
/** Checking an index above this size costs several gets. */
const LARGE_INDEX_BYTES = 32 * 1024

/** A `sole-get` has found its key, which no other table has. */
type Reader = 'page' | 'get' | 'sole-get'

export type Blocks = readonly [from: number, to: number]

/**
 * What the verified index and filters of a table say: where its blocks are, and roughly which keys
 * they have. The index itself can be twenty times as large as its table, if long keys differ only
 * at their ends.
 */
export class TableLayout {
  /** Where each block begins, and where the last one ends. The filter block follows. */
  readonly offsets: Uint32Array
  /** Only gets need them. They take ten bits per key. */
  readonly filters: BloomFilters | undefined
  /** The blocks form runs. No key of a run is above its separator, or below the one before. */
  readonly #runEnds: Uint32Array
  readonly #separatorEnds: Uint32Array
  readonly #separators: Uint8Array
  /** The CRC-32 of each block that has proved intact. It is faster than LevelDB's CRC-32C. */
  readonly #crcs: Uint32Array
  /** The index, and the small blocks around it. */
  readonly #tail: { readonly start: number; readonly end: number; readonly crc: number }
  readonly #index: { readonly isLarge: boolean; readonly isCompressed: boolean }
  #checkedAt = performance.now()

  /** Throws Malformed or an error of the file system. */
  constructor(fileBytes: number, read: ReadFile, hasFilters: boolean) {
    const index = new TableIndex(fileBytes, read, { checksFilter: hasFilters })
    const count = index.blockCount
    const offsets = new Uint32Array(count + 1)
    const [runEnds, separatorEnds] = [[0], [0]]
    const separators = new Uint8Array(Math.ceil(index.offset / BYTES_PER_SEPARATOR_BYTE))
    const reader = new BlockReader().reset(index.contents)
    for (let block = 1, runStart = 0, used = 0; reader.next(); block++) {
      const location = new ByteReader(reader.value)
      const end = location.varint() + location.varint() + BLOCK_TRAILER_BYTES
      const separator = withoutSuffix(reader.key)
      offsets[block] = end
      if (block === count || end - runStart < BYTES_PER_SEPARATOR_BYTE * separator.length) continue
      separators.set(separator, used)
      used += separator.length
      runStart = end
      runEnds.push(block)
      separatorEnds.push(used)
    }
    this.offsets = offsets
    this.#crcs = new Uint32Array(count)
    this.#runEnds = Uint32Array.from([...runEnds, count])
    this.#separatorEnds = Uint32Array.from(separatorEnds)
    this.#separators = separators.slice(0, separatorEnds.at(-1))
    this.filters = index.filter && new BloomFilters(index.filter)
    const start = this.filters ? this.#filtersAt + this.filters.contents.length : index.offset
    this.#tail = { start, end: fileBytes, crc: crc32(read(start, fileBytes)) }
    const storedBytes = fileBytes - index.offset
    const isCompressed = storedBytes < index.contents.length
    this.#index = { isLarge: storedBytes > LARGE_INDEX_BYTES, isCompressed }
  }

  get bytes(): number {
    const indexBytes = 2 * (this.offsets.byteLength + this.#runEnds.byteLength)
    return indexBytes + this.#separators.length + (this.filters?.contents.length ?? 0)
  }

  get #filtersAt(): number {
    return this.offsets.at(-1) as number
  }

  isIntactBlock(block: number, stored: Uint8Array): boolean {
    const crc = crc32(stored)
    if (crc !== this.#crcs[block] && !isIntactBlock(stored)) return false
    this.#crcs[block] = crc
    return true
  }

  /**
   * An index is as large as a dozen blocks, so pages rely on a recent check. Gets do that only for
   * a large index whose damage could hardly mislead them: LevelDB reads a compressed one only when
   * it opens the table, and one table rarely has versions of a key in two blocks.
   */
  hasIntactIndex(read: ReadFile, reader: Reader): boolean {
    const now = performance.now()
    const { isLarge, isCompressed } = this.#index
    const mayTrust = reader === 'page' || (isLarge && (isCompressed || reader === 'sole-get'))
    if (mayTrust && now - this.#checkedAt < INDEX_TRUSTED_MS) return true
    const { start, end, crc } = this.#tail
    if (crc32(read(start, end)) !== crc) return false
    this.#checkedAt = now
    return true
  }

  /** Whether the file still has the filters of the blocks from `from` up to `to`. */
  hasIntactFilters(read: ReadFile, from: number, to: number): boolean {
    const filters = this.filters as BloomFilters
    return filters
      .partsOf(this.offsets[from] as number, this.offsets[to - 1] as number)
      .every(([start, end]) =>
        equalBytes(
          read(this.#filtersAt + start, this.#filtersAt + end),
          filters.contents.subarray(start, end)
        )
      )
  }

  /** The blocks from `from` up to `to` have all keys from `first` to `last`. */
  blocksOf(first: Uint8Array, last: Uint8Array): Blocks {
    const count = this.#separatorEnds.length - 1
    const firstRun = firstIndex(count, (run) => this.#compare(run, first) >= 0)
    const isPast = (run: number): boolean => this.#compare(run, last) > 0
    // Most reads end in the run in which they begin.
    const lastRun = firstRun === count || isPast(firstRun) ? firstRun : firstIndex(count, isPast)
    return [this.#runEnds[firstRun] as number, this.#runEnds[lastRun + 1] as number]
  }

  /** The blocks that may have an entry of `key`, whose `keyHash` is `hash`. Needs the filters. */
  blocksWith(key: Uint8Array, hash: number): Blocks {
    const filters = this.filters as BloomFilters
    let [from, to] = this.blocksOf(key, key)
    while (from < to && !filters.mayContain(this.offsets[from] as number, hash)) from++
    while (from + 1 < to && !filters.mayContain(this.offsets[to - 1] as number, hash)) to--
    return [from, to]
  }

  /** Compares the separator of `run` with `key`. A view of it would cost more than that. */
  #compare(run: number, key: Uint8Array): number {
    const start = this.#separatorEnds[run] as number
    const length = (this.#separatorEnds[run + 1] as number) - start
    for (let i = 0; i < length && i < key.length; i++) {
      const difference = (this.#separators[start + i] as number) - (key[i] as number)
      if (difference !== 0) return difference
    }
    return length - key.length
  }
}
