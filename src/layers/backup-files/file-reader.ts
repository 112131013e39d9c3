import { inflateRawSync } from 'node:zlib'
import { crc32 } from '../../base/platform/crc32.ts'
import { errorMessage } from '../../base/platform/errors.ts'
import { type BackupRecord, RECORD } from '../../base/protocol/backup/records.ts'
import {
  ByteReader,
  compareBytes,
  equalBytes,
  Malformed,
  startsWith
} from '../../base/protocol/bytes.ts'
import { failure, KeyMeshError } from '../../base/protocol/errors.ts'
import { type Batches, mapBatches, mergeByKey } from '../moments/merge.ts'
import {
  type BackupHeader,
  BLOCK,
  BLOCK_BYTES_MAX,
  BLOCK_HEAD_BYTES,
  FORMAT_VERSION,
  headerOf,
  MAGIC,
  RECORD_COUNTS,
  type RecordCounts,
  type RevisedRecord
} from './file-format.ts'

/** A file is damaged, incomplete or not a backup, or the backup that it builds on is missing. */
export class InvalidBackup extends KeyMeshError {
  override readonly name = 'InvalidBackup'

  constructor(message: string, options?: ErrorOptions) {
    super(failure('invalid_argument', message), options)
  }
}

/** Turns InvalidBackup into a result. */
export function orDamage<T>(reading: Promise<T>): Promise<T | InvalidBackup> {
  return reading.catch((error: unknown) => {
    if (error instanceof InvalidBackup) return error
    throw error
  })
}

export interface ByteSource {
  /** The name of the file in messages. */
  readonly name: string
  /** Returns fewer than `length` bytes only at the end of the file. */
  read(offset: number, length: number): Promise<Uint8Array>
}

/** Where a block begins, with the number and the head checksum of the block before it. */
export interface BlockPosition {
  readonly offset: number
  readonly number: number
  readonly checksum: number
}

/** Reads a backup file once from start to end. All methods reject with InvalidBackup. */
export class BackupReader {
  readonly header: BackupHeader
  /** `counts` and `users` are complete when `records` has ended. */
  readonly counts: RecordCounts = { put: 0, delete: 0, page: 0 }
  users: Uint8Array | undefined
  readonly #blocks: BlockReader
  #last: BackupRecord | undefined

  static async open(source: ByteSource): Promise<BackupReader> {
    const blocks = new BlockReader(source)
    const version = await blocks.checkStart()
    const header = await blocks.next((kind, content) => {
      if (kind !== BLOCK.header) throw new Malformed('the first block is not a header')
      return headerOf(version).decode(content)
    })
    return new BackupReader(header, blocks)
  }

  private constructor(header: BackupHeader, blocks: BlockReader) {
    this.header = header
    this.#blocks = blocks
  }

  get bytesRead(): number {
    return this.#blocks.offset
  }

  /** The position of the block that `records` reads next. */
  get position(): BlockPosition {
    return this.#blocks.position
  }

  /** Yields one batch for each block. */
  records(): Batches<RevisedRecord> {
    const { link } = this.header
    if (link !== undefined && link.kind !== 'full')
      throw new InvalidBackup(
        `${this.#blocks.name} is only a part of an archive; name the whole archive`
      )
    const kind = link ? BLOCK.revisedRecords : BLOCK.records
    const read = recordReaderOf(kind)
    return this.#batches(kind, (content) =>
      readToEnd(content, (reader) => this.#accept(read(reader)))
    )
  }

  /** Like `records`, for a file of changes. `decode` may throw Malformed. */
  steps<T>(decode: (content: Uint8Array) => readonly T[]): Batches<T> {
    return this.#batches(BLOCK.steps, decode)
  }

  async *#batches<T>(expected: number, decode: (content: Uint8Array) => readonly T[]): Batches<T> {
    for (;;) {
      const items = await this.#blocks.next((kind, content) =>
        kind === expected ? decode(content) : this.#decodeOther(kind, content)
      )
      if (items === undefined) break
      yield items
    }
    await this.#blocks.checkEnd()
  }

  /** Returns undefined for the end block. */
  #decodeOther(kind: number, content: Uint8Array): readonly never[] | undefined {
    switch (kind) {
      case BLOCK.users:
        this.users = content
        return []
      case BLOCK.end:
        if (this.#last?.type !== 'page' && equalBytes(content, RECORD_COUNTS.encode(this.counts))) {
          return undefined
        }
        throw new Malformed('records are missing before the end block')
      default:
        throw new Malformed(`the block has the unexpected type ${kind}`)
    }
  }

  #accept(record: BackupRecord): BackupRecord {
    if (this.#last !== undefined && !mayFollow(this.#last, record)) {
      throw new Malformed('the records are out of order')
    }
    if (!startsWith(record.key, this.header.prefix)) {
      throw new Malformed('a key does not begin with the prefix of the backup')
    }
    this.#last = record
    this.counts[record.type]++
    return record
  }
}

function recordReaderOf(kind: number): (reader: ByteReader) => RevisedRecord {
  if (kind === BLOCK.records) return RECORD.read
  return (reader) => Object.assign(RECORD.read(reader), { revision: reader.varint() })
}

function readToEnd<T>(content: Uint8Array, read: (reader: ByteReader) => T): T[] {
  const items: T[] = []
  for (const reader = new ByteReader(content); reader.remaining > 0;) items.push(read(reader))
  return items
}

function mayFollow(last: BackupRecord, record: BackupRecord): boolean {
  const order = compareBytes(last.key, record.key)
  if (last.type !== 'page') return order < 0
  if (order !== 0 || record.type === 'delete') return false
  if (record.type === 'put') return record.attributes?.pageSet === last.pageSet
  return record.pageSet === last.pageSet && record.page > last.page
}

/**
 * Merges a full backup and the incremental ones that follow it in `chain`. Yields the records that
 * a full backup would contain if taken at the time of the last one.
 */
export function readChain(chain: readonly BackupReader[]): Batches<BackupRecord> {
  return mergeChain(chain.map((reader) => reader.records()))
}

/** Like `readChain`, for the records of each file. */
export function mergeChain(chain: readonly Batches<BackupRecord>[]): Batches<BackupRecord> {
  const merge = (files: readonly Batches<BackupRecord>[]): Batches<BackupRecord> => {
    if (files.length === 1) return files[0] as Batches<BackupRecord>
    const half = files.length >> 1
    return mergeByKey(merge(files.slice(half)), merge(files.slice(0, half)))
  }
  return mapBatches(merge(chain), (batch) => batch.filter(({ type }) => type !== 'delete'))
}

/** Reads a block of records that a BackupReader has accepted before. */
export function readBlockAt(source: ByteSource, position: BlockPosition): Promise<BackupRecord[]> {
  return new BlockReader(source, position).next((kind, content) =>
    readToEnd(content, recordReaderOf(kind))
  )
}

/** The users of the backup, if it has any. Reads only its first two blocks. */
export async function usersOf(source: ByteSource): Promise<Uint8Array | undefined> {
  const { position } = await BackupReader.open(source)
  return await new BlockReader(source, position).next((kind, content) =>
    kind === BLOCK.users ? content : undefined
  )
}

class BlockReader {
  offset: number
  readonly #source: ByteSource
  #number: number
  #checksum: number

  constructor(source: ByteSource, position: BlockPosition = { offset: 0, number: 0, checksum: 0 }) {
    this.#source = source
    this.offset = position.offset
    this.#number = position.number
    this.#checksum = position.checksum
  }

  get position(): BlockPosition {
    return { offset: this.offset, number: this.#number, checksum: this.#checksum }
  }

  get name(): string {
    return this.#source.name
  }

  /** Returns the format version. */
  async checkStart(): Promise<number> {
    const { name } = this.#source
    const start = await this.#read(MAGIC.length + 1)
    if (start.length === 0) throw new InvalidBackup(`${name} is empty`)
    const wrong = start.findIndex((byte, i) => i < MAGIC.length && byte !== MAGIC[i])
    if (wrong >= 0) {
      throw new InvalidBackup(`${name} is not a KeyMesh backup, or is damaged at byte ${wrong}`)
    }
    const version = start[MAGIC.length]
    if (version === undefined) throw this.#truncated('its signature')
    if (version >= FORMAT_VERSION.keys && version <= FORMAT_VERSION.archived) return version
    throw new InvalidBackup(
      `${name} has format version ${version} at byte ${MAGIC.length}; this KeyMesh reads up ` +
        `to version ${FORMAT_VERSION.archived}. Use the version of KeyMesh that wrote the file, ` +
        'or a newer one'
    )
  }

  /**
   * Reads and decodes a block. Turns Malformed into InvalidBackup, with the block's number and
   * offset.
   */
  async next<T>(decode: (kind: number, content: Uint8Array) => T): Promise<T> {
    const place = `block ${++this.#number}, which begins at byte ${this.offset}`
    try {
      const head = await this.#readExactly(BLOCK_HEAD_BYTES)
      const reader = new ByteReader(head)
      const [kind, length, payloadChecksum] = [reader.u8(), reader.u32(), reader.u32()]
      this.#checksum = crc32(head.subarray(0, reader.offset), this.#checksum)
      if (reader.u32() !== this.#checksum) throw new Malformed('its head has a wrong checksum')
      if (length > BLOCK_BYTES_MAX) {
        throw new Malformed(`it has ${length} bytes; the maximum is ${BLOCK_BYTES_MAX}`)
      }
      const payload = await this.#readExactly(length)
      if (crc32(payload) !== payloadChecksum) throw new Malformed('its data has a wrong checksum')
      return decode(kind, inflate(payload))
    } catch (cause) {
      if (!(cause instanceof Malformed)) throw cause
      const message = `${this.#source.name} is damaged in ${place}: ${cause.message}`
      throw new InvalidBackup(message, { cause })
    }
  }

  async checkEnd(): Promise<void> {
    const end = this.offset
    if ((await this.#read(1)).length === 0) return
    const { name } = this.#source
    throw new InvalidBackup(`${name} has extra data after the backup, which ends at byte ${end}`)
  }

  async #readExactly(length: number): Promise<Uint8Array> {
    const bytes = await this.#read(length)
    if (bytes.length < length) throw this.#truncated(`block ${this.#number}`)
    return bytes
  }

  async #read(length: number): Promise<Uint8Array> {
    const bytes = await this.#source.read(this.offset, length)
    this.offset += bytes.length
    return bytes
  }

  #truncated(place: string): InvalidBackup {
    const { name } = this.#source
    return new InvalidBackup(`${name} is truncated: it ends at byte ${this.offset}, in ${place}`)
  }
}

function inflate(payload: Uint8Array): Uint8Array {
  try {
    const content = inflateRawSync(payload, { maxOutputLength: BLOCK_BYTES_MAX })
    // Return a Uint8Array instead of the Buffer, whose `slice` would not copy.
    return new Uint8Array(content.buffer, content.byteOffset, content.length)
  } catch (cause) {
    throw new Malformed(`it cannot be decompressed (${errorMessage(cause)})`, { cause })
  }
}
