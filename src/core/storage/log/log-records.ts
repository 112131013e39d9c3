import { assert } from '../../../base/platform/assert.ts'
import { crc32 } from '../../../base/platform/crc32.ts'
import { Malformed, NO_BYTES } from '../../../base/protocol/bytes.ts'
import { type Layout, list, type ValueOf, varint } from '../../../base/protocol/encoding/layout.ts'
import { ifFields, orElse, struct } from '../../../base/protocol/encoding/struct.ts'
import type { LogId } from '../../../base/protocol/ids.ts'
import { NESTED_SNAPSHOT } from '../../raft/codec.ts'
import type {
  Entry,
  EntryKind,
  HardState,
  Index,
  SnapshotMetadata,
  Term
} from '../../raft/types.ts'

/*
 * One record. Integers are little-endian, unsigned.
 *
 *   0        4        8          12        13     14   16         24      32      36
 *   | length | crc    | previous | version | kind | 0  | sequence | batch | group | payload ... |
 *
 *   length    of the whole record, header included
 *   crc       of everything after it, bytes 8 .. length
 *   previous  crc of the record before this one in the log; 0 in the very first
 *   version   RECORD_VERSION; `length`, `crc` and `version` keep their offsets in every version
 *   sequence  1, 2, 3 ... across all segments
 *   batch     sequence of the first record of the batch: records of one batch become durable in one
 *             sync, and the next batch is written only after that sync
 *   group     the Raft group; 0 in checkpoints
 */
export const HEADER_BYTES = 36
export const RECORD_VERSION = 1

/** These numbers are part of the on-disk format. */
export const RecordKind = {
  /** Holds the state of all groups except their entries. Every segment starts with one. */
  checkpoint: 1,
  /** A new replica. */
  create: 2,
  /** Appends entries, replacing any from the first index on. */
  entries: 3,
  hardState: 4,
  /** A snapshot replaces all entries. */
  reset: 5,
  /** The state is durable up to this index, and those entries are dropped. */
  compact: 6,
  /** No replica with an id below `minReplica` may return. */
  tombstone: 7,
  /** Unchanged copies of earlier entries, which free an old segment or fill a hole. */
  moved: 8
} as const

export type RecordKind = (typeof RecordKind)[keyof typeof RecordKind]

export interface RecordHeader {
  readonly length: number
  readonly crc: number
  readonly previous: number
  readonly version: number
  readonly kind: number
  readonly sequence: number
  readonly batch: number
  readonly group: LogId
}

const HIGH = 0x1_0000_0000

function readU64(view: DataView, at: number): number {
  return view.getUint32(at + 4, true) * HIGH + view.getUint32(at, true)
}

/** Reads records from untrusted segment bytes. */
export class RecordReader {
  readonly bytes: Uint8Array
  readonly #view: DataView

  constructor(bytes: Uint8Array) {
    this.bytes = bytes
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  }

  /** Returns undefined unless a record with a valid checksum starts at `offset`. */
  at(offset: number): RecordHeader | undefined {
    const header = this.unverifiedAt(offset)
    if (header === undefined) return undefined
    const { length, crc } = header
    if (length < HEADER_BYTES || length > this.bytes.length - offset) return undefined
    return checksum(this.bytes.subarray(offset + 8, offset + length)) === crc ? header : undefined
  }

  /** Returns undefined if too few bytes are left for a header. */
  unverifiedAt(offset: number): RecordHeader | undefined {
    if (this.bytes.length - offset < HEADER_BYTES) return undefined
    const view = this.#view
    return {
      length: view.getUint32(offset, true),
      crc: view.getUint32(offset + 4, true),
      previous: view.getUint32(offset + 8, true),
      version: view.getUint8(offset + 12),
      kind: view.getUint8(offset + 13),
      sequence: readU64(view, offset + 16),
      batch: readU64(view, offset + 24),
      group: view.getUint32(offset + 32, true)
    }
  }

  /**
   * Whether `offset` could start a record with a sequence in (after, upTo]. Recovery tries every
   * offset after a bad record, and this cheap test saves most of the checksum computations.
   */
  isPlausible(offset: number, after: number, upTo: number): boolean {
    const view = this.#view
    const version = this.bytes[offset + 12] as number
    const kind = this.bytes[offset + 13] as number
    if (version === 0 || kind === 0 || view.getUint16(offset + 14, true) !== 0) return false
    const sequence = readU64(view, offset + 16)
    return sequence > after && sequence <= upTo && readU64(view, offset + 24) <= sequence
  }
}

/** The buffer shrinks to this size after a larger batch. */
const RETAINED_BYTES_MAX = 4 * 1024 * 1024

/**
 * Encodes the records of one batch into a reused buffer. Each record gets the next sequence number
 * and includes the CRC of the previous record.
 */
export class RecordBuffer {
  #bytes = new Uint8Array(64 * 1024)
  #view = new DataView(this.#bytes.buffer)
  #length = 0
  #start = -1
  #batch = 0
  #sequence: number
  #crc: number

  /** Continues after the record with this sequence and checksum. Both are 0 for a new log. */
  constructor(sequence: number, crc: number) {
    this.#sequence = sequence
    this.#crc = crc
  }

  get sequence(): number {
    return this.#sequence
  }

  get length(): number {
    return this.#length
  }

  begin(kind: RecordKind, group: LogId): void {
    assert(this.#start < 0, 'the previous record is not finished')
    if (this.#length === 0) this.#batch = this.#sequence + 1
    this.#start = this.#length
    this.#reserve(HEADER_BYTES)
    const at = this.#length
    const view = this.#view
    view.setUint32(at + 8, this.#crc, true)
    view.setUint32(at + 12, RECORD_VERSION | (kind << 8), true)
    this.#putU64(at + 16, this.#sequence + 1)
    this.#putU64(at + 24, this.#batch)
    view.setUint32(at + 32, group, true)
    this.#length = at + HEADER_BYTES
  }

  u8(value: number): void {
    this.#reserve(1)
    this.#bytes[this.#length++] = value
  }

  u32(value: number): void {
    this.#reserve(4)
    this.#view.setUint32(this.#length, value, true)
    this.#length += 4
  }

  u64(value: number): void {
    this.#reserve(8)
    this.#putU64(this.#length, value)
    this.#length += 8
  }

  raw(value: Uint8Array): void {
    this.#reserve(value.length)
    this.#bytes.set(value, this.#length)
    this.#length += value.length
  }

  /** Closes the record; returns its length. */
  end(): number {
    const start = this.#start
    const length = this.#length - start
    this.#view.setUint32(start, length, true)
    this.#crc = checksum(this.#bytes.subarray(start + 8, this.#length))
    this.#view.setUint32(start + 4, this.#crc, true)
    this.#sequence++
    this.#start = -1
    return length
  }

  /** The result is valid only until the buffer changes. */
  view(): Uint8Array {
    return this.#bytes.subarray(0, this.#length)
  }

  clear(): void {
    this.#length = 0
    if (this.#bytes.length <= RETAINED_BYTES_MAX) return
    this.#bytes = new Uint8Array(RETAINED_BYTES_MAX)
    this.#view = new DataView(this.#bytes.buffer)
  }

  #putU64(at: number, value: number): void {
    this.#view.setUint32(at, value % HIGH, true)
    this.#view.setUint32(at + 4, Math.floor(value / HIGH), true)
  }

  #reserve(extra: number): void {
    if (this.#length + extra <= this.#bytes.length) return
    const grown = new Uint8Array(Math.max(this.#bytes.length * 2, this.#length + extra))
    grown.set(this.#bytes.subarray(0, this.#length))
    this.#bytes = grown
    this.#view = new DataView(grown.buffer)
  }
}

/*
 * Payloads. `entries` and `moved` use fixed little-endian fields, for speed:
 *
 *   0             8       12
 *   | first index | count | count times: | term u64 | kind u8 | length u32 | data ... |
 *
 * An entry's kind is 0 for a command, 1 for a configuration and 2 if it is empty.
 *
 * The others have the layouts below. `reset` and `compact` are snapshot metadata.
 */
const ENTRY_BYTES = 13
const KINDS: readonly EntryKind[] = ['command', 'configuration', 'empty']

export function writeEntry(buffer: RecordBuffer, entry: Entry): void {
  buffer.u64(entry.term)
  buffer.u8(KINDS.indexOf(entry.kind))
  buffer.u32(entry.data.length)
  buffer.raw(entry.data)
}

/** Steps through the payload of an `entries` or `moved` record. Throws Malformed. */
export class EntryCursor {
  readonly first: Index
  readonly count: number
  readonly #bytes: Uint8Array
  readonly #view: DataView
  #at = 12
  #next: Index

  constructor(payload: Uint8Array) {
    if (payload.length < 12) throw new Malformed('the entries are truncated')
    this.#bytes = payload
    this.#view = new DataView(payload.buffer, payload.byteOffset, payload.byteLength)
    this.first = readU64(this.#view, 0)
    this.count = this.#view.getUint32(8, true)
    this.#next = this.first
  }

  /** Returns undefined after the last entry. The entry's data is a view into the payload. */
  next(): Entry | undefined {
    if (this.#next === this.first + this.count) {
      if (this.#at !== this.#bytes.length) throw new Malformed('extra bytes follow the last entry')
      return undefined
    }
    const at = this.#at
    if (at + ENTRY_BYTES > this.#bytes.length) throw new Malformed('the entries are truncated')
    const term: Term = readU64(this.#view, at)
    const kind = KINDS[this.#bytes[at + 8] as number]
    const end = at + ENTRY_BYTES + this.#view.getUint32(at + 9, true)
    if (kind === undefined || end > this.#bytes.length)
      throw new Malformed('an entry has an invalid kind or length')
    this.#at = end
    const data = end === at + ENTRY_BYTES ? NO_BYTES : this.#bytes.subarray(at + ENTRY_BYTES, end)
    return { index: this.#next++, term, kind, data }
  }

  *[Symbol.iterator](): Generator<Entry, void> {
    for (let entry = this.next(); entry !== undefined; entry = this.next()) yield entry
  }
}

export const NO_HARD_STATE: HardState = { term: 0, vote: 0 }
export const NO_SNAPSHOT: SnapshotMetadata = { index: 0, term: 0, configuration: { members: [] } }

export const HARD_STATE: Layout<HardState> = struct({ term: varint, vote: varint })
/** The payload is `minReplica`. */
export const TOMBSTONE = varint

export type Creation = ValueOf<typeof CREATION>
export const CREATION = struct({
  replica: varint,
  hardState: HARD_STATE,
  snapshot: NESTED_SNAPSHOT
})

const ifReplica = <T>(field: Layout<T>, fallback: T) =>
  orElse(
    ifFields(({ replica }: Pick<Creation, 'replica'>) => replica !== 0, field),
    fallback
  )

/** One group in a checkpoint. `replica` is 0 if only a tombstone is left. */
export type GroupSummary = ValueOf<typeof GROUP_SUMMARY>
const GROUP_SUMMARY = struct({
  group: varint,
  minReplica: varint,
  replica: varint,
  hardState: ifReplica(HARD_STATE, NO_HARD_STATE),
  last: ifReplica(varint, 0),
  snapshot: ifReplica(NESTED_SNAPSHOT, NO_SNAPSHOT)
})
export const CHECKPOINT = list(varint, GROUP_SUMMARY)

/** CRC-32 rather than the usual CRC-32C, because Node.js implements it natively (3 GB/s). */
export const checksum: (bytes: Uint8Array) => number = crc32
