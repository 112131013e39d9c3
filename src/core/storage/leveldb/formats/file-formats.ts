import crc32c from 'crc-32/crc32c.js'
import { ByteReader, concatBytes, equalBytes, Malformed } from '../../../../base/protocol/bytes.ts'
import { type KeySpan, keyAfter } from '../../../../base/protocol/reads/scan.ts'
import { fixed32At, viewOf } from './little-endian.ts'
import { uncompressSnappy } from './snappy.ts'

// Reads as much of LevelDB's file formats as is needed to verify their checksums and to find
// keys. All functions throw Malformed for a damaged file.

export interface TableFile {
  readonly number: number
  readonly level: number
  readonly bytes: number
  /** The keys of the first and the last entry, with their suffixes. */
  readonly smallest: Uint8Array
  readonly largest: Uint8Array
  /** A key range that contains all keys of the table. */
  readonly span: KeySpan
}

interface TableChanges {
  readonly added: TableFile[]
  /** The tables that compactions have read and replaced, in order. */
  readonly compacted: TableFile[]
}

interface LogRecord {
  readonly fragments: readonly Uint8Array[]
  /** The offset of the next record in the file. */
  readonly next: number
}

export const LOG_BLOCK_BYTES = 32 * 1024
/** Checksum u32, length u16 and type u8. */
export const FRAGMENT_HEADER_BYTES = 7
export const FRAGMENT = { whole: 1, first: 2, middle: 3, last: 4 } as const
/** The sequence number of the first write (u64) and the number of writes (u32). */
const BATCH_HEADER_BYTES = 12
export const FIELD = {
  comparator: 1,
  logNumber: 2,
  nextFileNumber: 3,
  lastSequence: 4,
  compactionPointer: 5,
  deletedTable: 6,
  addedTable: 7,
  previousLogNumber: 9
} as const
/** LevelDB appends a sequence number and a type to each key. */
export const KEY_SUFFIX_BYTES = 8
export const FOOTER_BYTES = 48
/** The last bytes of the footer. */
export const TABLE_MAGIC: Uint8Array = Uint8Array.of(0x57, 0xfb, 0x80, 0x8b, 0x24, 0x75, 0x47, 0xdb)
/** Compression type u8 and checksum u32. */
export const BLOCK_TRAILER_BYTES = 5
export const COMPRESSION = { none: 0, snappy: 1 } as const

/** The contents of a LevelDB manifest, the append-only file that lists the tables in use. */
export class Manifest {
  /** The number of the oldest write-ahead log whose batches are not in a table yet. */
  logNumber = 0
  nextFileNumber = 0
  lastSequence = 0
  /** The tables in use, by file number. */
  readonly tables: Map<number, TableFile> = new Map()
  /** The number of bytes of the manifest file that have been applied. */
  bytes = 0

  /** Applies the complete records in `tail`, the part of the file from offset `this.bytes` on. */
  append(tail: Uint8Array): TableChanges {
    const changes: TableChanges = { added: [], compacted: [] }
    for (const { fragments, next } of logRecords(tail, this.bytes)) {
      const { added, deleted, ...numbers } = readEdit(new ByteReader(concatBytes(fragments)))
      for (const table of added) {
        this.tables.set(table.number, table)
        // A table that only moves to another level is deleted and added by the same record.
        if (deleted.delete(table.number)) continue
        changes.added.push(table)
      }
      for (const number of deleted) {
        const table = this.tables.get(number)
        if (table === undefined) throw new Malformed(`the deleted table ${number} is unknown`)
        this.tables.delete(number)
        changes.compacted.push(table)
      }
      this.logNumber = numbers.logNumber ?? this.logNumber
      this.nextFileNumber = numbers.nextFileNumber ?? this.nextFileNumber
      this.lastSequence = numbers.lastSequence ?? this.lastSequence
      this.bytes = next
    }
    return changes
  }
}

export function readManifest(file: Uint8Array): Manifest {
  const manifest = new Manifest()
  manifest.append(file)
  return manifest
}

interface ManifestEdit {
  logNumber?: number
  nextFileNumber?: number
  lastSequence?: number
  readonly added: TableFile[]
  readonly deleted: Set<number>
}

function readEdit(reader: ByteReader): ManifestEdit {
  const edit: ManifestEdit = { added: [], deleted: new Set() }
  while (reader.remaining > 0) {
    const field = reader.varint()
    // Every field starts with an integer: its value, a length or a level.
    const value = reader.varint()
    switch (field) {
      case FIELD.logNumber:
        edit.logNumber = value
        break
      case FIELD.addedTable:
        edit.added.push(readTableFile(reader, value))
        break
      case FIELD.deletedTable:
        edit.deleted.add(reader.varint())
        break
      case FIELD.comparator:
        reader.raw(value)
        break
      case FIELD.compactionPointer:
        reader.bytes()
        break
      case FIELD.nextFileNumber:
        edit.nextFileNumber = value
        break
      case FIELD.lastSequence:
        edit.lastSequence = value
        break
      case FIELD.previousLogNumber:
        break
      default:
        throw new Malformed(`the manifest has the unknown field ${field}`)
    }
  }
  return edit
}

function readTableFile(reader: ByteReader, level: number): TableFile {
  const number = reader.varint()
  const bytes = reader.varint()
  return tableFile({ number, level, bytes, smallest: reader.bytes(), largest: reader.bytes() })
}

export function tableFile(table: Omit<TableFile, 'span'>): TableFile {
  const span = { start: withoutSuffix(table.smallest), end: keyAfter(withoutSuffix(table.largest)) }
  return { ...table, span }
}

export const withoutSuffix = (key: Uint8Array): Uint8Array => key.subarray(0, -KEY_SUFFIX_BYTES)

/**
 * Checks that the batches in the write-ahead logs (given oldest first) have no gap. LevelDB would
 * silently skip a missing batch and apply the later ones.
 */
export function checkWriteAheadLogs(files: readonly Uint8Array[]): void {
  let expected: bigint | undefined
  for (const [i, file] of files.entries()) {
    if (i > 0 && expected === undefined) throw new Malformed('the oldest log has no batch')
    for (const { fragments } of logRecords(file)) {
      const starts = fragments.slice(0, 2).map((part) => part.subarray(0, BATCH_HEADER_BYTES))
      const header = viewOf(new ByteReader(concatBytes(starts)).raw(BATCH_HEADER_BYTES))
      const sequence = header.getBigUint64(0, true)
      if (sequence !== (expected ?? sequence)) throw new Malformed('a batch is missing')
      expected = sequence + BigInt(header.getUint32(8, true))
    }
  }
}

/**
 * Yields the records in `file`, which holds a log from `offset` on. Ignores a last record that is
 * still being written, or that a crash has left incomplete.
 */
function* logRecords(file: Uint8Array, offset = 0): Generator<LogRecord, void> {
  const view = viewOf(file)
  let fragments: Uint8Array[] = []
  for (let at = 0; at + FRAGMENT_HEADER_BYTES <= file.length;) {
    const blockEnd = at - ((offset + at) % LOG_BLOCK_BYTES) + LOG_BLOCK_BYTES
    const start = at + FRAGMENT_HEADER_BYTES
    const end = start + view.getUint16(at + 4, true)
    if (end > blockEnd) throw new Malformed(`the record at offset ${offset + at} is too long`)
    if (end > file.length) return
    if (checksumOf(file.subarray(start - 1, end)) !== view.getUint32(at, true)) {
      throw new Malformed(`the record at offset ${offset + at} does not match its checksum`)
    }
    const type = file[start - 1]
    const isContinuation = type === FRAGMENT.middle || type === FRAGMENT.last
    if (isContinuation !== fragments.length > 0) {
      throw new Malformed(`the record at offset ${offset + at} is out of order`)
    }
    fragments.push(file.subarray(start, end))
    at = blockEnd - end < FRAGMENT_HEADER_BYTES ? blockEnd : end
    if (type === FRAGMENT.whole || type === FRAGMENT.last) {
      yield { fragments, next: offset + at }
      fragments = []
    }
  }
}

/** Returns the bytes of a file from `start` up to `end`. */
export type ReadFile = (start: number, end: number) => Uint8Array

/** A data block that does not match its checksum. */
export interface DamagedBlock {
  readonly offset: number
  /** The block as it is stored, with its trailer. */
  readonly bytes: Uint8Array
  /** No key of the block is below this one. Undefined for the first block of a table. */
  readonly after: Uint8Array | undefined
  /** No key of the block is above this one. */
  readonly upTo: Uint8Array
}

/** Returns true if the caller has dealt with the damage, so that the check may go on. */
export type ConfineDamage = (table: TableFile, block: DamagedBlock) => boolean

export function checkTable(file: Uint8Array, table: TableFile, confine?: ConfineDamage): void {
  const read: ReadFile = (start, end) => file.subarray(start, end)
  const index = new TableIndex(table.bytes, read)
  index.checkBlocks(read, 0, index.blockCount, (block) => Boolean(confine?.(table, block)))
}

/** Finds and checks the data blocks of one table. */
export class TableIndex {
  readonly #fileBytes: number
  /** One entry per data block. The entry's key separates its block from the next block. */
  readonly contents: Uint8Array
  /** Where the file has the index. Only the footer follows it. */
  readonly offset: number
  /** The contents of the filter block, which follows the data blocks, if it was checked. */
  readonly filter: Uint8Array | undefined

  /** Checks the footer, the index and by default the Bloom filter, but not the data blocks. */
  constructor(fileBytes: number, read: ReadFile, { checksFilter = true } = {}) {
    this.#fileBytes = fileBytes
    const end = new ByteReader(read(fileBytes - FOOTER_BYTES, fileBytes))
    const footer = new ByteReader(end.raw(FOOTER_BYTES - TABLE_MAGIC.length))
    if (!equalBytes(end.raw(TABLE_MAGIC.length), TABLE_MAGIC))
      throw new Malformed('the footer has a wrong magic number')
    // The footer first points to LevelDB's metaindex block, whose only entry locates the Bloom
    // filter.
    if (checksFilter) {
      const metaindex = uncompressed(this.#checkedBlock(read, footer).block)
      this.filter = uncompressed(this.#checkedBlock(read, indexEntry(metaindex, 0).location).block)
    } else this.#block(read, footer)
    const { offset, block } = this.#checkedBlock(read, footer)
    this.contents = uncompressed(block)
    this.offset = offset
  }

  get blockCount(): number {
    return entryCount(this.contents)
  }

  /** A key with a suffix. No entry of block `i` comes after it, and all of the next block do. */
  separator(i: number): Uint8Array {
    return indexEntry(this.contents, i).separator
  }

  /** Returns data block `i` as it is stored, with its trailer. Does not check its checksum. */
  uncheckedBlock(read: ReadFile, i: number): Uint8Array {
    return this.#block(read, indexEntry(this.contents, i).location).block
  }

  /** Checks the data blocks from `from` up to `to`. */
  checkBlocks(
    read: ReadFile,
    from: number,
    to: number,
    confine: (block: DamagedBlock) => boolean
  ): void {
    for (let i = from; i < to; i++) {
      const { separator, location } = indexEntry(this.contents, i)
      const { offset, block: bytes } = this.#block(read, location)
      if (isIntactBlock(bytes)) continue
      const after = i === 0 ? undefined : withoutSuffix(this.separator(i - 1))
      if (!confine({ offset, bytes, after, upTo: withoutSuffix(separator) }))
        throw wrongChecksum(offset)
    }
  }

  /** Reads an offset and a size from `location`, and returns that block with its trailer. */
  #block(read: ReadFile, location: ByteReader): { offset: number; block: Uint8Array } {
    const offset = location.varint()
    const end = offset + location.varint() + BLOCK_TRAILER_BYTES
    const block = end > this.#fileBytes ? undefined : read(offset, end)
    if (block?.length !== end - offset) throw new Malformed('a block ends beyond the file')
    return { offset, block }
  }

  #checkedBlock(read: ReadFile, location: ByteReader): { offset: number; block: Uint8Array } {
    const found = this.#block(read, location)
    if (!isIntactBlock(found.block)) throw wrongChecksum(found.offset)
    return found
  }
}

const wrongChecksum = (offset: number): Malformed =>
  new Malformed(`the block at offset ${offset} does not match its checksum`)

export const isIntactBlock = (block: Uint8Array): boolean =>
  checksumOf(block.subarray(0, -4)) === fixed32At(block, block.length - 4)

export const uncompressedLength = (block: Uint8Array): number =>
  block.at(-BLOCK_TRAILER_BYTES) === COMPRESSION.snappy
    ? new ByteReader(block).varint()
    : block.length

/** The result may be a part of `block` or of `space`. */
export function uncompressed(block: Uint8Array, space?: Uint8Array): Uint8Array {
  const stored = block.subarray(0, -BLOCK_TRAILER_BYTES)
  const type = block.at(-BLOCK_TRAILER_BYTES)
  if (type === COMPRESSION.none) return stored
  if (type !== COMPRESSION.snappy) throw new Malformed(`a block has the compression type ${type}`)
  return uncompressSnappy(stored, space)
}

const entryCount = (index: Uint8Array): number => viewOf(index).getUint32(index.length - 4, true)

/**
 * Layout of an index: entries · the offset of each entry u32 · their count u32.
 * Entry: 0, key length, location length varints · key · location of the block.
 */
function indexEntry(index: Uint8Array, i: number): { separator: Uint8Array; location: ByteReader } {
  const offset = viewOf(index).getUint32(index.length - 4 * (entryCount(index) - i + 1), true)
  const reader = new ByteReader(index.subarray(offset + 1))
  const keyBytes = reader.varint()
  reader.varint()
  return { separator: reader.raw(keyBytes), location: reader }
}

/** Returns the intact block with which `bytes` begin. Only its checksum shows where it ends. */
export function leadingBlock(bytes: Uint8Array): Uint8Array {
  const view = viewOf(bytes)
  for (let at = 0, summed = 0, crc = 0; at + BLOCK_TRAILER_BYTES <= bytes.length; at++) {
    if (view.getUint8(at) > COMPRESSION.snappy) continue
    crc = crc32c.buf(bytes.subarray(summed, at + 1), crc)
    summed = at + 1
    if (masked(crc) === view.getUint32(summed, true))
      return bytes.subarray(0, at + BLOCK_TRAILER_BYTES)
  }
  throw new Malformed('a block does not match its checksum')
}

export const checksumOf = (bytes: Uint8Array): number => masked(crc32c.buf(bytes, 0))

/** LevelDB stores the CRC-32C rotated by 15 bits, plus a constant. */
const masked = (crc: number): number => (((crc >>> 15) | (crc << 17)) + 0xa282ead8) >>> 0

export function unmasked(checksum: number): number {
  const rotated = checksum - 0xa282ead8
  return (rotated >>> 17) | (rotated << 15)
}
