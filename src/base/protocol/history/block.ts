import { ByteReader, Malformed, unlessMalformed } from '../bytes.ts'
import type { Origin } from '../keys/origin.ts'
import { HASH_BYTES, type KeyChange } from '../keys/record.ts'
import type { Section } from '../redis/databases.ts'
import type { PageChange } from '../redis/pages.ts'
import { BOUNDARY, type Boundary } from './operation.ts'
import type { Stamp } from './stamp.ts'

export type Change = RecordedKey | RecordedPage | RecordedFlush

export interface RecordedKey extends KeyChange {
  readonly type: 'key'
  readonly stamp: Stamp
  /** The index of the change among those of its position. */
  readonly ordinal: number
  /** The encoded record before. A write over an expired key has none, because the expiry has it. */
  readonly previous: Uint8Array | undefined
  /** Whether this deletes a record that has been invisible since a flush of its database. */
  readonly wasFlushed: boolean
  /** Whether a flush that was applied earlier covers the new record. Its stamp may be higher. */
  readonly isHidden?: boolean
  /** Absent before cluster version 5. */
  readonly origin?: Origin | undefined
}

/** A change of a page, or of the owner of a page set. */
export interface RecordedPage extends PageDifference {
  readonly type: 'page'
  readonly stamp: Stamp
}

/** A change of `FlushedKeys.floors`: a flush, or without `after`, the end of its sweep. */
export interface RecordedFlush {
  readonly type: 'flush'
  readonly stamp: Stamp
  readonly section: Section
  readonly before: number | undefined
  readonly after: number | undefined
}

export interface HistoryBlock {
  readonly start: Boundary
  /** In the order in which they were applied. Their stamps may fall, except for one key. */
  readonly changes: readonly Change[]
  readonly bytes: number
  /** Every change in this block or a later one has a higher stamp. */
  readonly closed: Stamp
  /** No change in this block or an earlier one has a higher stamp or position. */
  readonly stamp: Stamp
  readonly position: number
}

/** Both versions of a row of a page set, without the ranges that they share. */
export interface PageDifference {
  readonly rowKey: Uint8Array
  /** Undefined if the row is absent. */
  readonly before: Uint8Array | undefined
  readonly after: Uint8Array | undefined
  readonly kept: PageChange['kept']
}

/*
 * Layout of a block: hash 2 × u32 · boundary · closed stamp · changes. A change begins with by how
 * much its entry's stamp exceeds the highest so far · by how much its own is below that · flags u8.
 * Then follow
 *
 * - for a key: position, ordinal, revision · row key · [record before] · [record after] · [origin]
 * - for a page: row key · [bytes before] · [bytes after] · [lengths of the two kept ranges]
 * - for a flush: section · [floor before] · [floor after]
 *
 * The changes are written and read by hand for speed.
 */

export const FLAG = {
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
  /** Only for a key. It needs cluster version 5. */
  hidden: 128
}

/** Throws Malformed. */
export function headOfBlock(row: Uint8Array): Pick<HistoryBlock, 'start' | 'closed'> {
  return readHead(new ByteReader(row))
}

/** Returns undefined if the boundary ends beyond these first bytes of a block. */
export function startOfBlock(head: Uint8Array): Boundary | undefined {
  return unlessMalformed(() => BOUNDARY.read(new ByteReader(head.subarray(HASH_BYTES))))
}

/** Throws Malformed. The changes have views into `row`. */
export function decodeBlock(row: Uint8Array): HistoryBlock {
  const reader = new ByteReader(row)
  const { start, closed } = readHead(reader)
  const { changes, stamp } = readChanges(reader, start.stamp)
  const { position } = changes.findLast((change) => change.type === 'key') ?? start
  return { start, changes, bytes: row.length, closed, stamp, position }
}

/** Reads the rest of a block. `highest` is the block's stamp so far. Throws Malformed. */
export function readChanges(
  reader: ByteReader,
  highest: Stamp
): Pick<HistoryBlock, 'changes' | 'stamp'> {
  let stamp = highest
  const changes: Change[] = []
  while (reader.remaining > 0) {
    stamp += reader.varint()
    const own = stamp - reader.varint()
    if (own < 0 || !Number.isSafeInteger(stamp))
      throw new Malformed('a change has an invalid stamp')
    const flags = reader.u8()
    const read = flags & FLAG.flush ? readFlush : flags & FLAG.page ? readPage : readKey
    changes.push(read(reader, flags, own))
  }
  return { changes, stamp }
}

function readHead(reader: ByteReader): Pick<HistoryBlock, 'start' | 'closed'> {
  reader.skip(HASH_BYTES)
  return { start: BOUNDARY.read(reader), closed: reader.varint() }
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
    ...(flags & FLAG.hidden ? { isHidden: true } : {}),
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
