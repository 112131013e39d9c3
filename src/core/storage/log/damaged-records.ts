import { type Disk, DiskFault } from '../../../base/platform/disk.ts'
import { unlessMalformed } from '../../../base/protocol/bytes.ts'
import type { Index, Term } from '../../raft/types.ts'
import { CRC_32, isSingleBit, locateFlippedBit } from '../disk/flipped-bit.ts'
import {
  checksum,
  EntryCursor,
  HEADER_BYTES,
  RECORD_VERSION,
  type RecordHeader,
  RecordKind,
  type RecordReader
} from './log-records.ts'

const PAGE_BYTES = 4096
/** `length` and `crc` come before the bytes that the checksum covers. */
const LENGTH_BITS = 32
const CHECKED_FROM = 8
const VERSION_AT = 12
/** Each attempt to correct a record computes several checksums. */
const HEADERS_PER_GAP_MAX = 16
/** The first index and the count of an `entries` record. */
const ENTRIES_HEAD_BYTES = 12

/**
 * A flipped bit is normally corrected only in this many first bytes of a record. Heavier damage can
 * look like a flipped bit, with a chance of 2^-32 for each bit that may be corrected. This limit
 * keeps the total at two in a million.
 */
export const CORRECTABLE_BYTES = 1024

/**
 * Returns the bit of the segment whose flip alone explains the bad record at `offset`. With CRC-32,
 * the difference between the stored and the computed checksum identifies that bit.
 */
export function findFlippedBit(reader: RecordReader, offset: number): number | undefined {
  const { bytes } = reader
  const claimed = reader.unverifiedAt(offset)
  if (claimed === undefined) return undefined
  const differenceWith = (length: number): number | undefined =>
    length < HEADER_BYTES || length > bytes.length - offset
      ? undefined
      : (checksum(bytes.subarray(offset + CHECKED_FROM, offset + length)) ^ claimed.crc) >>> 0
  for (let bit = 0; bit < LENGTH_BITS; bit++) {
    if (differenceWith((claimed.length ^ (1 << bit)) >>> 0) === 0) return offset * 8 + bit
  }
  const difference = differenceWith(claimed.length)
  if (difference === undefined || difference === 0) return undefined
  if (isSingleBit(difference)) return offset * 8 + LENGTH_BITS + 31 - Math.clz32(difference)
  const bit = locateFlippedBit(CRC_32, difference, claimed.length - CHECKED_FROM)
  return bit === undefined ? undefined : (offset + CHECKED_FROM) * 8 + bit
}

/**
 * Reads a whole file, with zeros in place of the pages that the disk cannot read. `unreadableEnd`
 * is the end of the last of them, or 0. Throws DiskFault if the fault is not limited to some pages.
 */
export function readAroundFaults(disk: Disk, name: string, size: number) {
  const read = (offset: number, length: number): Uint8Array | DiskFault => {
    try {
      return disk.read(name, offset, length)
    } catch (error) {
      if (error instanceof DiskFault && error.condition === undefined) return error
      throw error
    }
  }
  const whole = read(0, size)
  if (!(whole instanceof DiskFault)) return { bytes: whole, unreadableEnd: 0 }
  const bytes = new Uint8Array(size)
  let [readable, unreadableEnd] = [0, 0]
  for (let offset = 0; offset < size; offset += PAGE_BYTES) {
    const page = read(offset, Math.min(PAGE_BYTES, size - offset))
    if (page instanceof DiskFault) unreadableEnd = offset + PAGE_BYTES
    else {
      bytes.set(page, offset)
      readable++
    }
  }
  if (readable === 0) throw whole
  return { bytes, unreadableEnd }
}

/** Yields the valid records after `offset` whose sequence lies in (after, upTo]. */
export function* recordsAfter(
  reader: RecordReader,
  offset: number,
  [after, upTo]: readonly [number, number]
): Generator<readonly [offset: number, header: RecordHeader], void> {
  for (let at = offset + 1; at + HEADER_BYTES <= reader.bytes.length;) {
    const header = reader.isPlausible(at, after, upTo) ? reader.at(at) : undefined
    if (header !== undefined) yield [at, header]
    at += header?.length ?? 1
  }
}

/**
 * The offsets in (from, to) that may begin a record with a flipped bit, whose sequence lies in
 * (after, upTo]. One bit spoils only one of its version, its sequence and its batch.
 */
export function possibleHeaders(
  reader: RecordReader,
  [from, to]: readonly [number, number],
  [after, upTo]: readonly [number, number]
): number[] {
  const offsets: number[] = []
  for (let at = from + 1; at + HEADER_BYTES <= to && offsets.length < HEADERS_PER_GAP_MAX; at++) {
    const version = reader.bytes[at + VERSION_AT] as number
    const hasVersion = version === RECORD_VERSION
    // Most bytes of a gap are zeros or random. Neither has a version and a kind.
    if (!(hasVersion || isSingleBit(version ^ RECORD_VERSION))) continue
    if (!hasVersion && reader.bytes[at + VERSION_AT + 1] === 0) continue
    const { sequence = 0, batch = 0 } = reader.unverifiedAt(at) ?? {}
    const fields = [hasVersion, sequence > after && sequence <= upTo, batch > 0 && batch <= upTo]
    if (fields.filter(Boolean).length >= 2) offsets.push(at)
  }
  return offsets
}

/** What a damaged `entries` record says about itself. */
export interface ClaimedEntries {
  readonly first: Index
  /** Its last entry, if the count and the lengths of the entries add up to the record's length. */
  readonly last: { readonly index: Index; readonly term: Term } | undefined
}

export function claimedEntries(
  reader: RecordReader,
  offset: number,
  { kind, length }: RecordHeader
): ClaimedEntries | undefined {
  const fits = length >= HEADER_BYTES + ENTRIES_HEAD_BYTES && length <= reader.bytes.length - offset
  if (kind !== RecordKind.entries || !fits) return undefined
  const cursor = new EntryCursor(reader.bytes.subarray(offset + HEADER_BYTES, offset + length))
  return { first: cursor.first, last: unlessMalformed(() => [...cursor].at(-1)) }
}
