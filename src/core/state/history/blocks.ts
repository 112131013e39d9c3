import { ByteWriter, NO_BYTES } from '../../../base/protocol/bytes.ts'
import type { PageDifference, RecordedKey } from '../../../base/protocol/history/block.ts'
import { decodeBlock, FLAG } from '../../../base/protocol/history/block.ts'
import { BOUNDARY, type Boundary } from '../../../base/protocol/history/operation.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { KeyChange } from '../../../base/protocol/keys/record.ts'
import type { Section } from '../../../base/protocol/redis/databases.ts'
import type { PartitionStamps } from '../log/stamps.ts'

/**
 * A block ends with the change that takes it to this size. Smaller blocks need more rows, and
 * larger ones more writes, because each flush stores the open block.
 */
export const BLOCK_BYTES = 8 * 1024
const BUFFER_BYTES = BLOCK_BYTES + 1024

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
      this.#writer = new ByteWriter(BUFFER_BYTES).u32(0).u32(0)
      BOUNDARY.write(this.#writer, this.start)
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

/** Returns where the previous record ends, or where it belongs if it is unread. */
export function writeKey(
  writer: ByteWriter,
  { position, revision, rowKey, record, expired }: KeyChange,
  recorded: Pick<RecordedKey, 'ordinal' | 'previous' | 'wasFlushed' | 'isHidden' | 'origin'>,
  unread?: { readonly length: number }
): number {
  const { ordinal, previous, wasFlushed, isHidden, origin } = recorded
  const cause =
    (expired ? FLAG.expired : 0) | (wasFlushed ? FLAG.flushed : 0) | (isHidden ? FLAG.hidden : 0)
  writer.u8(presence(previous, record) | cause | (origin === undefined ? 0 : FLAG.origin))
  writer.varint(position).varint(ordinal).varint(revision).bytes(rowKey)
  if (unread !== undefined) writer.varint(unread.length)
  else if (previous !== undefined) writer.bytes(previous)
  const at = writer.length
  if (record !== undefined) writer.bytes(record)
  if (origin !== undefined) writer.varint(origin)
  return at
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
