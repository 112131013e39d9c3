import fs from 'node:fs'
import path from 'node:path'
import { LruMap } from '../../../../base/platform/lru-map.ts'
import { compareBytes, Malformed } from '../../../../base/protocol/bytes.ts'
import { isFileError } from '../../disk/file-errors.ts'
import { FileReaders } from '../../disk/file-readers.ts'
import { IntervalTree } from '../../structures/interval-tree.ts'
import type { FoundRow, Stretch } from '../database/pages.ts'
import { keyHash } from '../formats/bloom-filter.ts'
import {
  type ConfineDamage,
  type Manifest,
  type ReadFile,
  type TableFile,
  TableIndex,
  uncompressed,
  uncompressedLength
} from '../formats/file-formats.ts'
import { fileName } from '../formats/file-names.ts'
import { BlockReader } from '../formats/table-reader.ts'
import { type Blocks, TableLayout } from './table-layout.ts'
import type { TableLinks } from './table-links.ts'
import { TableNeighbours } from './table-neighbours.ts'

const BUFFER_BYTES = 256 * 1024
/** A larger block is left to LevelDB, which decompresses several times as fast. */
const SEARCHED_BLOCK_BYTES_MAX = 32 * 1024

export interface ReadVerifierLimits {
  /** The memory for the layouts of tables. One takes about 30 KiB, and twice that for gets. */
  readonly layoutBytesMax: number
  readonly openFilesMax: number
}

/** Runs `verify`. Deals with a Malformed or an error of the file system, and then returns false. */
export type Attempt = (name: string, verify: () => void) => boolean

interface ReadVerifierDeps extends ReadVerifierLimits {
  readonly directory: string
  readonly links: TableLinks
  readonly manifest: Manifest
  readonly confine: ConfineDamage
  readonly attempt: Attempt
}

interface Table extends TableFile {
  readonly name: string
  /** The result is valid until the next read of any table. */
  readonly peek: ReadFile
  /** Whether a compaction has copied it, which gives any damage valid checksums. */
  isCompacted: boolean
}

/** A table whose filter allows a key in the blocks from `from` up to `to`. */
type Candidate = readonly [table: Table, layout: TableLayout, blocks: Blocks]

/**
 * Verifies the parts of the tables that a read has relied on. LevelDB does not, and one wrong bit
 * in a block, an index or a filter can hide the newest version of a key, or its tombstone.
 */
export class ReadVerifier {
  readonly #deps: ReadVerifierDeps
  readonly #tables = new IntervalTree<Table>()
  readonly #byNumber = new Map<number, Table>()
  readonly #neighbours: TableNeighbours
  readonly #layouts: LruMap<Table, TableLayout>
  readonly #files: FileReaders
  readonly #blockReader = new BlockReader()
  readonly #contents = new Uint8Array(SEARCHED_BLOCK_BYTES_MAX)
  readonly #buffer = new Uint8Array(BUFFER_BYTES)

  constructor(deps: ReadVerifierDeps) {
    this.#deps = deps
    this.#neighbours = new TableNeighbours(deps.manifest)
    this.#layouts = new LruMap(deps.layoutBytesMax, (_, { bytes }) => bytes)
    this.#files = new FileReaders(
      (name) => this.#pathOf(name),
      deps.openFilesMax,
      () => performance.now()
    )
  }

  add(file: TableFile): void {
    const name = fileName(file.number, 'ldb')
    const peek: ReadFile = (start, end) => this.#peek(name, start, end)
    const table = { ...file, name, peek, isCompacted: false }
    this.#tables.add(table)
    this.#byNumber.set(table.number, table)
  }

  onCompacted(number: number): void {
    const table = this.#byNumber.get(number)
    if (table !== undefined) table.isCompacted = true
  }

  /** Call once a compacted table has been verified as a whole. */
  remove(number: number): void {
    const table = this.#byNumber.get(number)
    if (table === undefined) return
    this.#byNumber.delete(number)
    this.#tables.delete(table)
    this.#layouts.delete(table)
    this.#files.close(table.name)
  }

  /** False only if the file `name` has no more than `bytes`. */
  mayBeLonger(name: string, bytes: number): boolean {
    try {
      return this.#peek(name, bytes, bytes + 1).length > 0
    } catch (error) {
      if (isFileError(error)) return true
      throw error
    }
  }

  /** For an iterator that has passed the ascending `stretches`. */
  verifyRead(stretches: readonly Stretch[], isReverse: boolean): void {
    const [first, last] = [(stretches[0] as Stretch)[0], (stretches.at(-1) as Stretch)[1]]
    const verify = (table: Table, parts: readonly Stretch[]): boolean =>
      this.#deps.attempt(table.name, () => this.#verifyStretches(table, parts, isReverse))
    for (const table of this.#tables.overlapping(first, last)) verify(table, stretches)
    const neighbours = isReverse ? this.#neighbours.below(first) : this.#neighbours.above(last)
    for (const [{ number }, key] of neighbours)
      verify(this.#byNumber.get(number) as Table, [[key, key]])
  }

  /**
   * Looks `key` up in the tables, as LevelDB would. Returns undefined if that meets a block that is
   * large, damaged or unreadable. `verifyGet` then reports any damage.
   */
  findRow(key: Uint8Array): FoundRow | undefined {
    const { attempt, manifest } = this.#deps
    const hash = keyHash(key)
    const candidates: Candidate[] = []
    for (const table of this.#tables.overlapping(key)) {
      const isRead = attempt(table.name, () => {
        const candidate = this.#candidateIn(table, key, hash)
        if (candidate !== undefined && !table.isCompacted) candidates.push(candidate)
      })
      if (!isRead) return undefined
    }
    // A table may have moved to another level. Those of level 0 overlap, and the newest comes first.
    const rankOf = ([{ number }]: Candidate): number =>
      manifest.tables.get(number)?.level || -number
    for (const candidate of candidates.sort((a, b) => rankOf(a) - rankOf(b))) {
      let row: FoundRow | 'none' | undefined
      attempt(candidate[0].name, () => {
        row = this.#search(candidate, key)
      })
      if (row !== 'none') return row
    }
    return { value: undefined }
  }

  /** The first entry of a key in a table is its newest. */
  #search(
    [{ peek }, layout, [from, to]]: Candidate,
    key: Uint8Array
  ): FoundRow | 'none' | undefined {
    for (let block = from; block < to; block++) {
      const [start, end] = [layout.offsets[block] as number, layout.offsets[block + 1] as number]
      if (end - start > SEARCHED_BLOCK_BYTES_MAX) return undefined
      const stored = peek(start, end)
      const isIntact = stored.length === end - start && layout.isIntactBlock(block, stored)
      if (!isIntact || uncompressedLength(stored) > SEARCHED_BLOCK_BYTES_MAX) return undefined
      const reader = this.#blockReader.reset(uncompressed(stored, this.#contents))
      if (reader.seek(key)) return { value: reader.isTombstone ? undefined : reader.value.slice() }
    }
    return 'none'
  }

  #candidateIn(table: Table, key: Uint8Array, hash: number): Candidate | undefined {
    const known = this.#layouts.get(table)
    const layout = known?.filters ? known : this.#loadLayout(table, true)
    // Damage may have turned another key into this one, and the new table's filter has it.
    if (table.isCompacted) this.#verifyBlocks(table, layout, ...layout.blocksOf(key, key))
    const blocks = layout.blocksWith(key, hash)
    return blocks[0] < blocks[1] ? [table, layout, blocks] : undefined
  }

  /**
   * Verifies the blocks that the verified filters in memory name for `key`. If there is only one,
   * a row that LevelDB has found is right. Otherwise a damaged filter or index in a file could have
   * led it past the newest block, so those are verified too.
   */
  verifyGet(key: Uint8Array, isFound: boolean): void {
    const { attempt } = this.#deps
    const hash = keyHash(key)
    const candidates: Candidate[] = []
    let blockCount = 0
    for (const table of this.#tables.overlapping(key)) {
      attempt(table.name, () => {
        const candidate = this.#candidateIn(table, key, hash)
        if (candidate === undefined) return
        const [, layout, [from, to]] = candidate
        if (!table.isCompacted) this.#verifyBlocks(table, layout, from, to)
        candidates.push(candidate)
        blockCount += to - from
      })
    }
    if (isFound && blockCount === 1) return
    const reader = isFound && candidates.length === 1 ? 'sole-get' : 'get'
    for (const [{ name, peek }, layout, blocks] of candidates) {
      attempt(name, () => {
        if (!layout.hasIntactFilters(peek, ...blocks) || !layout.hasIntactIndex(peek, reader))
          throw new Malformed('its filter or its index does not match its checksum')
      })
    }
  }

  close(): void {
    this.#files.closeAll()
  }

  #verifyStretches(table: Table, stretches: readonly Stretch[], isReverse = false): void {
    const known = this.#layouts.get(table)
    const isOneKey = stretches[0]?.[0] === stretches.at(-1)?.[1]
    const isValid = known?.hasIntactIndex(table.peek, isOneKey ? 'get' : 'page')
    const layout = known && isValid ? known : this.#loadLayout(table, known?.filters !== undefined)
    let checked = 0
    for (const [first, last] of stretches) {
      if (compareBytes(last, table.span.start) < 0) continue
      const [start, end] = layout.blocksOf(first, last)
      // An iterator rests on the next block too; see TableNeighbours.
      const from = Math.max(checked, isReverse ? start - 1 : start)
      checked = Math.min(end + 1, layout.offsets.length - 1)
      this.#verifyBlocks(table, layout, from, checked)
    }
  }

  #loadLayout(table: Table, hasFilters: boolean): TableLayout {
    return this.#layouts.set(table, new TableLayout(table.bytes, this.#readerOf(table), hasFilters))
  }

  /** Confines the damaged blocks from `from` up to `to`, or throws Malformed. */
  #verifyBlocks(table: Table, layout: TableLayout, from: number, to: number): void {
    if (this.#areIntact(table, layout, from, to)) return
    const read = this.#readerOf(table)
    const index = new TableIndex(table.bytes, read)
    index.checkBlocks(read, from, to, (block) => this.#deps.confine(table, block))
  }

  /** Reads consecutive blocks together. */
  #areIntact({ peek }: Table, layout: TableLayout, from: number, to: number): boolean {
    const offsetOf = (block: number): number => layout.offsets[block] as number
    for (let block = from; block < to;) {
      const start = offsetOf(block)
      let end = block + 1
      while (end < to && offsetOf(end + 1) - start <= BUFFER_BYTES) end++
      const bytes = peek(start, offsetOf(end))
      if (bytes.length < offsetOf(end) - start) return false
      for (; block < end; block++) {
        const stored = bytes.subarray(offsetOf(block) - start, offsetOf(block + 1) - start)
        if (!layout.isIntactBlock(block, stored)) return false
      }
    }
    return true
  }

  #readerOf({ name }: Table): ReadFile {
    return (start, end) => this.#files.read(name, start, end - start)
  }

  #peek(name: string, start: number, end: number): Uint8Array {
    if (end - start > BUFFER_BYTES) return this.#files.read(name, start, end - start)
    return this.#files.readInto(name, start, this.#buffer.subarray(0, end - start))
  }

  /** After a compaction, only its link keeps a table. */
  #pathOf(name: string): string {
    const { directory, links } = this.#deps
    const link = name.endsWith('.ldb') && links.pathOf(Number.parseInt(name, 10))
    return link && fs.existsSync(link) ? link : path.join(directory, name)
  }
}
