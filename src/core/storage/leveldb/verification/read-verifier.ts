import fs from 'node:fs'
import path from 'node:path'
import { firstIndex } from '../../../../base/platform/binary-search.ts'
import { LruMap } from '../../../../base/platform/lru-map.ts'
import { ByteReader, compareBytes } from '../../../../base/protocol/bytes.ts'
import { isFileError } from '../../disk/file-errors.ts'
import { FileReaders } from '../../disk/file-readers.ts'
import { IntervalTree } from '../../structures/interval-tree.ts'
import type { Stretch } from '../database/pages.ts'
import {
  BLOCK_TRAILER_BYTES,
  type ConfineDamage,
  isIntactBlock,
  type ReadFile,
  type TableFile,
  TableIndex,
  withoutSuffix
} from '../formats/file-formats.ts'
import { fileName } from '../formats/file-names.ts'
import { BlockReader } from '../formats/table-reader.ts'
import type { TableLinks } from './table-links.ts'

/** The memory for the layouts of tables. One takes about 30 KiB, and at most 1/8 of its table. */
const LAYOUT_BYTES_MAX = 8 * 1024 * 1024
/** A layout has a separator only after this many times its length in blocks. */
const BYTES_PER_SEPARATOR_BYTE = 16
const OPEN_FILES_MAX = 16
const BUFFER_BYTES = 64 * 1024
/**
 * LevelDB reads the index of a table only when it opens the table, and the index is as large as a
 * dozen blocks. So its checksum is trusted for this long, while the page cache still has it.
 */
const INDEX_TRUSTED_MS = 1_000

/**
 * Verifies the blocks that an iterator has read. LevelDB does not, and one wrong bit in a block can
 * hide all its keys, or the tombstones of older versions.
 */
export class ReadVerifier {
  readonly #directory: string
  readonly #links: TableLinks
  readonly #confine: ConfineDamage
  readonly #tables = new IntervalTree<TableFile>()
  readonly #byNumber = new Map<number, TableFile>()
  readonly #layouts = new LruMap<TableFile, TableLayout>(LAYOUT_BYTES_MAX, (_, { bytes }) => bytes)
  readonly #files: FileReaders
  readonly #buffer = new Uint8Array(BUFFER_BYTES)

  constructor(directory: string, links: TableLinks, confine: ConfineDamage) {
    this.#directory = directory
    this.#links = links
    this.#confine = confine
    this.#files = new FileReaders(
      (name) => this.#pathOf(name),
      OPEN_FILES_MAX,
      () => performance.now()
    )
  }

  add(table: TableFile): void {
    this.#tables.add(table)
    this.#byNumber.set(table.number, table)
  }

  /** Call once a compacted table has been verified as a whole. */
  remove(number: number): void {
    const table = this.#byNumber.get(number)
    if (table === undefined) return
    this.#byNumber.delete(number)
    this.#tables.delete(table)
    this.#layouts.delete(table)
    this.#files.close(fileName(number, 'ldb'))
  }

  /** The tables that may have keys of the ascending `stretches`. */
  tablesOf(stretches: readonly Stretch[]): readonly TableFile[] {
    return this.#tables.overlapping((stretches[0] as Stretch)[0], (stretches.at(-1) as Stretch)[1])
  }

  /** False only if the file `name` has no more than `bytes`. */
  mayBeLonger(name: string, bytes: number): boolean {
    try {
      return this.#files.readInto(name, bytes, this.#buffer.subarray(0, 1)).length > 0
    } catch (error) {
      if (isFileError(error)) return true
      throw error
    }
  }

  /** Throws Malformed or an error of the file system. */
  verify(table: TableFile, stretches: readonly Stretch[]): void {
    const name = fileName(table.number, 'ldb')
    const read: ReadFile = (start, end) => this.#files.read(name, start, end - start)
    const layout = this.#layoutOf(table, read)
    let checked = 0
    for (const [first, last] of stretches) {
      if (compareBytes(last, table.span.start) < 0) continue
      const [from, to] = layout.blocksOf(first, last)
      if (!this.#areIntact(name, layout, Math.max(from, checked), to)) {
        const index = new TableIndex(table.bytes, read)
        const upTo = to < 2 ? last : withoutSuffix(index.separator(to - 2))
        index.checkBlocks(read, first, upTo, (block) => this.#confine(table, block))
      } else checked = to
    }
  }

  close(): void {
    this.#files.closeAll()
  }

  #layoutOf(table: TableFile, read: ReadFile): TableLayout {
    const known = this.#layouts.get(table)
    if (known?.hasIntactIndex(read)) return known
    const index = new TableIndex(table.bytes, read, { checksFilter: false })
    return this.#layouts.set(table, new TableLayout(index))
  }

  /** Reads consecutive blocks together. */
  #areIntact(name: string, { offsets }: TableLayout, from: number, to: number): boolean {
    const offsetOf = (block: number): number => offsets[block] as number
    for (let block = from; block < to;) {
      const start = offsetOf(block)
      let end = block + 1
      while (end < to && offsetOf(end + 1) - start <= BUFFER_BYTES) end++
      const length = offsetOf(end) - start
      const space = length > BUFFER_BYTES ? new Uint8Array(length) : this.#buffer
      const bytes = this.#files.readInto(name, start, space.subarray(0, length))
      if (bytes.length < length) return false
      for (; block < end; block++) {
        const stored = bytes.subarray(offsetOf(block) - start, offsetOf(block + 1) - start)
        if (!isIntactBlock(stored)) return false
      }
    }
    return true
  }

  /** After a compaction, only its link keeps a table. */
  #pathOf(name: string): string {
    const link = name.endsWith('.ldb') && this.#links.pathOf(Number.parseInt(name, 10))
    return link && fs.existsSync(link) ? link : path.join(this.#directory, name)
  }
}

/**
 * Where the blocks of a table are, and roughly which keys they have. The index itself can be twenty
 * times as large as its table, if long keys differ only at their ends.
 */
class TableLayout {
  /** Where each block begins, and where the last one ends. */
  readonly offsets: Uint32Array
  /** The blocks form runs. No key of a run is above its separator, or below the one before. */
  readonly #runEnds: Uint32Array
  readonly #separatorEnds: Uint32Array
  readonly #separators: Uint8Array
  readonly #indexBlock: TableIndex['position']
  #checkedAt = performance.now()

  constructor(index: TableIndex) {
    const count = index.blockCount
    const offsets = new Uint32Array(count + 1)
    const [runEnds, separatorEnds] = [[0], [0]]
    const separators = new Uint8Array(Math.ceil(index.position.start / BYTES_PER_SEPARATOR_BYTE))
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
    this.#runEnds = Uint32Array.from([...runEnds, count])
    this.#separatorEnds = Uint32Array.from(separatorEnds)
    this.#separators = separators.slice(0, separatorEnds.at(-1))
    this.#indexBlock = index.position
  }

  get bytes(): number {
    return this.offsets.byteLength + 2 * this.#runEnds.byteLength + this.#separators.length
  }

  hasIntactIndex(read: ReadFile): boolean {
    const now = performance.now()
    if (now - this.#checkedAt < INDEX_TRUSTED_MS) return true
    const { start, end } = this.#indexBlock
    const block = read(start, end)
    if (block.length < end - start || !isIntactBlock(block)) return false
    this.#checkedAt = now
    return true
  }

  /**
   * The blocks from `from` up to `to` have all keys from `first` to `last`. They include the next
   * block, because an iterator ends too early if damage has lowered the first key there.
   */
  blocksOf(first: Uint8Array, last: Uint8Array): readonly [from: number, to: number] {
    const count = this.#separatorEnds.length - 1
    const firstRun = firstIndex(count, (run) => this.#compare(run, first) >= 0)
    const lastRun = firstIndex(count, (run) => this.#compare(run, last) > 0)
    const to = Math.min((this.#runEnds[lastRun + 1] as number) + 1, this.offsets.length - 1)
    return [this.#runEnds[firstRun] as number, to]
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
