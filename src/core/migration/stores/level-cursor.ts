import { compareBytes, Malformed } from '../../../base/protocol/bytes.ts'
import {
  isIntactBlock,
  type TableFile,
  uncompressed,
  withoutSuffix
} from '../../storage/leveldb/formats/file-formats.ts'
import {
  BlockReader,
  type LoadedTable,
  loadTable
} from '../../storage/leveldb/formats/table-reader.ts'

/** Reads the entries of one level in order, with one table in memory. Skips what is damaged. */
export class LevelCursor {
  readonly entry: BlockReader = new BlockReader()
  isDone = false
  readonly #directory: string
  readonly #tables: readonly TableFile[]
  readonly #onDamage: (table: TableFile) => void
  #position = -1
  #loaded: LoadedTable | undefined
  #nextBlock = 0

  constructor(
    directory: string,
    tables: readonly TableFile[],
    onDamage: (table: TableFile) => void
  ) {
    this.#directory = directory
    this.#tables = tables
    this.#onDamage = onDamage
    this.next()
  }

  /** The table of `entry`. */
  get table(): TableFile {
    return this.#tables[this.#position] as TableFile
  }

  /** Moves to the next entry. May skip entries whose keys come before that of `target`. */
  next(target?: BlockReader): void {
    while (!(this.isDone || this.entry.next())) {
      const from = target === undefined ? new Uint8Array(0) : withoutSuffix(target.key)
      if (!this.#loadBlock(from)) this.#loadTable(from)
    }
  }

  /** Moves forward to the newest version of the key of `target`, or else to the next key. */
  seek(target: BlockReader): void {
    while (!this.isDone && this.entry.compare(target) < 0) this.next(target)
  }

  #loadBlock(from: Uint8Array): boolean {
    if (this.#loaded === undefined) return false
    const { index, read } = this.#loaded
    while (this.#nextBlock < index.blockCount) {
      const i = this.#nextBlock++
      if (compareBytes(withoutSuffix(index.separator(i)), from) < 0) continue
      const block = index.uncheckedBlock(read, i)
      if (isIntactBlock(block)) {
        this.entry.reset(uncompressed(block))
        return true
      }
      this.#onDamage(this.table)
    }
    return false
  }

  #loadTable(from: Uint8Array): void {
    this.#loaded = undefined
    this.#nextBlock = 0
    this.isDone = ++this.#position === this.#tables.length
    if (this.isDone || compareBytes(withoutSuffix(this.table.largest), from) < 0) return
    try {
      this.#loaded = loadTable(this.#directory, this.table)
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      this.#onDamage(this.table)
    }
  }
}
