import { ByteReader, ByteWriter, Malformed } from '../../../base/protocol/bytes.ts'
import {
  type Boundary,
  readBoundary,
  writeBoundary
} from '../../../base/protocol/history-operation.ts'
import type { Section } from '../../../base/protocol/redis/databases.ts'
import type { Stamp } from '../../../base/protocol/stamp.ts'
import type { KeyChange } from '../keys.ts'
import { HASH_BYTES } from '../record-hash.ts'
import type { PartitionStamps } from '../stamps.ts'
import type { Change, HistoryBlock, RecordedFlush, RecordedKey, RecordedPage } from './changes.ts'
import type { PageDifference } from './page-difference.ts'

/*
 * Layout of a block: hash 2 × u32 · boundary · closed stamp · changes. A change begins with by how
 * much its entry's stamp exceeds the highest so far · by how much its own is below that · flags u8.
 * Then follow
 *
 * - for a key: position, ordinal, revision · row key · [record before] · [record after] · [origin]
 * - for a page: row key · [bytes before] · [bytes after] · [lengths of the two kept ranges]
 * - for a flush: section · [floor before] · [floor after]
 */

const FLAG = {
  before: 1,
  after: 2,
  expired: 4,
  flushed: 8,
  /** Only for a page. */
  kept: 16,
  /** Only for a key. It needs cluster version 5. */
  origin: 16,
  page: 32,
  flush: 64,
  all: 127
}

/**
 * A block ends with the change that takes it to this size. Smaller blocks need more rows, and
 * larger ones more writes, because each flush stores the open block.
 */
export const BLOCK_BYTES = 8 * 1024
const BUFFER_BYTES = BLOCK_BYTES + 1024
const NO_BYTES = new Uint8Array(0)

/** The block to which changes are appended. The bytes of a change are never modified. */
export class OpenBlock {
  readonly start: Boundary
  /** The highest so far. */
  stamp: Stamp
  position: number
  time: number
  #writer: ByteWriter | undefined

  /** `time` and `bytes` continue a stored block. Throws Malformed. */
  constructor(start: Boundary, time = start.time, bytes: Uint8Array = NO_BYTES) {
    const { stamp, position } = bytes.length > 0 ? decodeBlock(bytes) : start
    this.start = start
    this.stamp = stamp
    this.position = position
    this.time = time
    this.#writer = bytes.length > 0 ? new ByteWriter(BUFFER_BYTES).raw(bytes) : undefined
  }

  /** 0 until the first change. */
  get length(): number {
    return this.#writer?.length ?? 0
  }

  /** The block so far, with zeros in place of its hash. */
  get bytes(): Uint8Array {
    return this.#writer?.written ?? NO_BYTES
  }

  /** The start of the next block, if this one were sealed now. */
  get end(): Boundary {
    const { start, length, stamp, position, time } = this
    return length === 0
      ? start
      : { block: start.block + 1, offset: start.offset + length, stamp, position, time }
  }

  /** Begins a change, which the caller completes with one of the `write` functions below. */
  append(stamps: PartitionStamps): ByteWriter {
    const { applied, ofChange } = stamps
    if (this.#writer === undefined) {
      this.#writer = writeBoundary(new ByteWriter(BUFFER_BYTES).u32(0).u32(0), this.start)
      this.#writer.varint(Math.max(0, Math.min(stamps.closed, ofChange - 1)))
    }
    const highest = Math.max(this.stamp, applied, ofChange)
    this.#writer.varint(highest - this.stamp).varint(highest - ofChange)
    this.stamp = highest
    return this.#writer
  }
}

const presence = (before: unknown, after: unknown): number =>
  (before === undefined ? 0 : FLAG.before) | (after === undefined ? 0 : FLAG.after)

export function writeKey(
  writer: ByteWriter,
  { position, revision, rowKey, record, expired }: KeyChange,
  recorded: Pick<RecordedKey, 'ordinal' | 'previous' | 'wasFlushed' | 'origin'>
): void {
  const { ordinal, previous, wasFlushed, origin } = recorded
  const cause = (expired ? FLAG.expired : 0) | (wasFlushed ? FLAG.flushed : 0)
  writer.u8(presence(previous, record) | cause | (origin === undefined ? 0 : FLAG.origin))
  writer.varint(position).varint(ordinal).varint(revision).bytes(rowKey)
  if (previous !== undefined) writer.bytes(previous)
  if (record !== undefined) writer.bytes(record)
  if (origin !== undefined) writer.varint(origin)
}

export function writePage(
  writer: ByteWriter,
  { rowKey, before, after, kept }: PageDifference
): void {
  writer.u8(FLAG.page | presence(before, after) | (kept ? FLAG.kept : 0)).bytes(rowKey)
  if (before !== undefined) writer.bytes(before)
  if (after !== undefined) writer.bytes(after)
  if (kept !== undefined) writer.varint(kept.before).varint(kept.after)
}

export function writeFlush(
  writer: ByteWriter,
  section: Section,
  before: number | undefined,
  after: number | undefined
): void {
  writer.u8(FLAG.flush | presence(before, after)).varint(section)
  if (before !== undefined) writer.varint(before)
  if (after !== undefined) writer.varint(after)
}

/** Throws Malformed. */
export const startOfBlock = (row: Uint8Array): Boundary =>
  readBoundary(new ByteReader(row.subarray(HASH_BYTES)))

/** Throws Malformed. The changes have views into `row`. */
export function decodeBlock(row: Uint8Array): HistoryBlock {
  const reader = new ByteReader(row.subarray(HASH_BYTES))
  const start = readBoundary(reader)
  let { stamp, position } = start
  const closed = reader.varint()
  const changes: Change[] = []
  while (reader.remaining > 0) {
    stamp += reader.varint()
    const own = stamp - reader.varint()
    if (own < 0 || !Number.isSafeInteger(stamp))
      throw new Malformed('a change has an invalid stamp')
    const flags = reader.flags(FLAG.all)
    const read = flags & FLAG.flush ? readFlush : flags & FLAG.page ? readPage : readKey
    const change = read(reader, flags, own)
    if (change.type === 'key') position = change.position
    changes.push(change)
  }
  return { start, changes, bytes: row.length, closed, stamp, position }
}

function readKey(reader: ByteReader, flags: number, stamp: Stamp): RecordedKey {
  return {
    type: 'key',
    stamp,
    position: reader.varint(),
    ordinal: reader.varint(),
    revision: reader.varint(),
    rowKey: reader.bytes(),
    previous: flags & FLAG.before ? reader.bytes() : undefined,
    record: flags & FLAG.after ? reader.bytes() : undefined,
    ...(flags & FLAG.origin ? { origin: reader.varint() } : {}),
    expired: (flags & FLAG.expired) !== 0,
    wasFlushed: (flags & FLAG.flushed) !== 0
  }
}

function readPage(reader: ByteReader, flags: number, stamp: Stamp): RecordedPage {
  return {
    type: 'page',
    stamp,
    rowKey: reader.bytes(),
    before: flags & FLAG.before ? reader.bytes() : undefined,
    after: flags & FLAG.after ? reader.bytes() : undefined,
    kept: flags & FLAG.kept ? { before: reader.varint(), after: reader.varint() } : undefined
  }
}

function readFlush(reader: ByteReader, flags: number, stamp: Stamp): RecordedFlush {
  return {
    type: 'flush',
    stamp,
    section: reader.varint(),
    before: flags & FLAG.before ? reader.varint() : undefined,
    after: flags & FLAG.after ? reader.varint() : undefined
  }
}
