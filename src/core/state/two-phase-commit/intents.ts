import { assert } from '../../../base/platform/assert.ts'
import { TransientMap } from '../../../base/platform/transient-map.ts'
import { ByteReader, ByteWriter, Malformed } from '../../../base/protocol/bytes.ts'
import type { LockName } from '../../../base/protocol/commands/lock.ts'
import { VOTE, type Vote } from '../../../base/protocol/commands/result.ts'
import {
  type AnchoredTransaction,
  TRANSACTION_ID,
  type TransactionId
} from '../../../base/protocol/commit/transaction.ts'
import {
  bytes,
  converted,
  list,
  type ValueOf,
  varint
} from '../../../base/protocol/encoding/layout.ts'
import { stateSlab } from '../../../base/protocol/encoding/slab.ts'
import { struct } from '../../../base/protocol/encoding/struct.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { encodeAttributes, readAttributes } from '../../../base/protocol/keys/attributes.ts'
import type { KeyRecord } from '../../../base/protocol/keys/record.ts'
import {
  KEY_BYTES_MAX,
  ROUND_MEMBERS_MAX,
  TRANSACTION_OPERATIONS_MAX
} from '../../../base/protocol/limits.ts'
import { KEY_SPAN, type KeySpan } from '../../../base/protocol/reads/scan.ts'
import { isWithin } from '../../../base/protocol/reads/watch.ts'
import { readPageChanges, writePageChanges } from '../../../base/protocol/redis/pages.ts'
import type { Hold, WriteHold } from '../keys/holds.ts'
import type { MultisetHash } from '../rows/multiset-hash.ts'
import {
  keyText,
  lockText,
  readTransactionKey,
  TRANSACTION_ROW,
  transactionKey,
  transactionName
} from '../rows/row-keys.ts'
import { addRows, type Row, StoredRows, type Table } from '../rows/rows.ts'
import { TransactionMap } from './transaction-map.ts'

/** A write that takes effect if its transaction commits. */
export interface Intent {
  readonly part: PreparedPart
  /** Undefined for a delete. */
  readonly next: KeyRecord | undefined
}

/** A key that is held by at least one prepared transaction. */
export interface HeldKey {
  readonly key: Uint8Array
  /** When the hold began. Expiry is checked against this time while it lasts. */
  readonly since: number
  readonly intent: Intent | undefined
}

/**
 * The prepared transactions that hold one key or lock, by which conflicts are found.
 * For a key, it has either one writer's `intent` or the transactions that read the key.
 * For a lock from locks.ts, `readers` are the transactions that need the lock to stay held.
 */
interface Holders {
  intent: Intent | undefined
  readers: Set<PreparedPart> | undefined
}

/** One that `isOfLog` keeps writers out of all partitions of its log, and not only of its own. */
export interface RangeIntent extends KeySpan {
  readonly isOfLog: boolean
}

/** The parts of a log that have a range intent for all its partitions, each with its own partition. */
export type LogRanges = Map<PreparedPart, GroupId>

/** This group's part of a transaction, prepared and waiting for the commit or abort decision. */
export interface PreparedPart {
  readonly ref: AnchoredTransaction
  /** The time and the stamp of the log entry that prepared the part. */
  readonly time: number
  readonly stamp: Stamp
  /** Its keys do not expire after this time, which is `time` unless the work has set it. */
  readonly expiryTime: number
  readonly vote: Vote
  readonly holds: readonly Hold[]
  /** The spans that the transaction scanned. No other transaction may write a key in them. */
  readonly ranges?: readonly RangeIntent[] | undefined
  /**
   * If the transaction is a chain of a round. Several members each list their writes, and `holds`
   * has only the last write of each key.
   */
  readonly members?: readonly PreparedMember[] | undefined
}

/** Selects the parts that count as blockers. */
export type PartFilter = (part: PreparedPart) => boolean
const ANY_PART: PartFilter = () => true

export type PreparedMember = ValueOf<typeof MEMBERS>[number]
const MEMBERS = list(
  ROUND_MEMBERS_MAX,
  struct(TRANSACTION_ID, {
    revision: varint,
    writes: list(
      TRANSACTION_OPERATIONS_MAX,
      converted(bytes(), (hold) => decodeHold(hold) as WriteHold, encodeHold)
    )
  })
)

/** The main row of a prepared part. Its `count` holds have separate rows. */
interface PartHead extends Omit<PreparedPart, 'ref' | 'holds' | 'ranges'> {
  readonly anchor: number
  readonly knownApplied: number
  readonly count: number
}

const VERSION = 1
/** It needs cluster version 4. */
const STAMPED_VERSION = 2
/** It also has an expiry time, and needs cluster version 7. */
const EXPIRY_VERSION = 3
const READ = 0
const DELETE = 1
const PUT = 2
const PUT_EXPIRING = 3
const LOCK = 4
const INTERNAL = 5
const RANGE = 6
/** It needs cluster version 8. */
const LOG_RANGE = 7
/** Flags that are combined with PUT or PUT_EXPIRING. */
const HAS_ATTRIBUTES = 0x80
const HAS_LEASE = 0x40

/**
 * The prepared transaction parts of one group, indexed by the keys they hold. Parts are encoded
 * only at a flush, because most are resolved before then.
 *
 * Invariant: a key has either one writer or any number of readers.
 */
export class PreparedParts {
  readonly #parts = new TransactionMap<PreparedPart>(({ ref }) => ref)
  readonly #holders = new TransientMap<string, Holders>()
  readonly #withRanges = new Set<PreparedPart>()
  readonly #rows = new StoredRows<PreparedPart>(rowsOf)
  readonly #group: GroupId
  #ofLog: LogRanges = new Map()
  /** Undefined until it is needed after a change. */
  #oldestStamp: Stamp | undefined

  /** Throws Malformed if `rows` are inconsistent. */
  constructor(rows: readonly Row[], group: GroupId) {
    this.#group = group
    for (const part of loadParts(rows)) {
      this.#index(part)
      this.#rows.markStored(part)
    }
  }

  get count(): number {
    return this.#parts.size
  }

  /** Whether nothing here or in another partition of the log can block a write. */
  get isEmpty(): boolean {
    return this.#parts.size + this.#ofLog.size === 0
  }

  joinLog(ranges: LogRanges): void {
    this.#ofLog = ranges
    for (const part of this.#withRanges) this.#share(part)
  }

  #share(part: PreparedPart): void {
    if (part.ranges?.some(({ isOfLog }) => isOfLog)) this.#ofLog.set(part, this.#group)
  }

  /** A prepared transaction that has scanned `key` in all partitions of the log. */
  scannerOf(key: Uint8Array, counts = ANY_PART): PreparedPart | undefined {
    for (const part of this.#ofLog.keys())
      if (part.ranges?.some((span) => span.isOfLog && isWithin(key, span)) && counts(part))
        return part
    return undefined
  }

  /** Infinity without parts. */
  get oldestStamp(): Stamp {
    this.#oldestStamp ??= Math.min(...this.#parts.values().map(({ stamp }) => stamp))
    return this.#oldestStamp
  }

  all(): Iterable<PreparedPart> {
    return this.#parts.values()
  }

  get(id: TransactionId): PreparedPart | undefined {
    return this.#parts.get(id)
  }

  intentOn(key: Uint8Array): Intent | undefined {
    return this.#holders.size === 0 ? undefined : this.#holders.get(keyText(key))?.intent
  }

  /**
   * The earliest prepared transaction that holds `key`. A held key does not expire, because that
   * would change the key while the transaction holds it.
   */
  holderOf(key: Uint8Array): PreparedPart | undefined {
    if (this.#holders.size === 0) return undefined
    const holders = this.#holders.get(keyText(key))
    let first = holders?.intent?.part
    for (const reader of holders?.readers ?? []) {
      if (first === undefined || reader.expiryTime < first.expiryTime) first = reader
    }
    return first
  }

  /** The held keys in `span`, unordered. */
  heldIn(span: KeySpan): readonly HeldKey[] {
    const held = new Map<string, HeldKey>()
    for (const part of this.#parts.values()) {
      for (const { type, key } of part.holds) {
        if (type === 'lock' || !isWithin(key, span)) continue
        const since = (this.holderOf(key) ?? part).expiryTime
        held.set(keyText(key), { key, since, intent: this.intentOn(key) })
      }
    }
    return [...held.values()]
  }

  /** A prepared transaction that blocks the given kind of access to `key`, if there is any. */
  blockerOf(
    key: Uint8Array,
    access: 'read' | 'write',
    counts = ANY_PART
  ): PreparedPart | undefined {
    if (access === 'write' && this.#withRanges.size > 0) {
      for (const part of this.#withRanges) {
        if (part.ranges?.some((span) => isWithin(key, span)) && counts(part)) return part
      }
    }
    const scanner =
      access === 'write' && this.#ofLog.size > 0 ? this.scannerOf(key, counts) : undefined
    if (scanner !== undefined || this.#holders.size === 0) return scanner
    const holders = this.#holders.get(keyText(key))
    const writer = holders?.intent?.part
    if (writer !== undefined) return counts(writer) ? writer : undefined
    return access === 'write' ? holders?.readers?.values().find(counts) : undefined
  }

  /** A prepared transaction that has an intent in one of the spans. */
  writerIn(spans: readonly KeySpan[], counts = ANY_PART): PreparedPart | undefined {
    if (spans.length === 0) return undefined
    const isConflict = ({ type, key }: Hold): boolean =>
      type === 'write' && spans.some((span) => isWithin(key, span))
    return this.#parts.values().find((part) => part.holds.some(isConflict) && counts(part))
  }

  /** A prepared transaction that must be resolved before `lock` can be released or expire. */
  partRelyingOn(lock: LockName, counts = ANY_PART): PreparedPart | undefined {
    if (this.#holders.size === 0) return undefined
    return this.#holders.get(lockText(lock))?.readers?.values().find(counts)
  }

  /** The part's holds must be distinct and must not conflict with other parts. */
  add(part: PreparedPart): void {
    // Copy the keys and values, because views would keep the whole log entry in memory.
    const { ref, time, stamp, expiryTime, vote, holds, ranges, members } = part
    this.#index({
      ref,
      time,
      stamp,
      expiryTime,
      vote,
      holds: holds.map(copyHold),
      ranges: ranges?.map(copySpan),
      members: members?.map((one) => ({ ...one, writes: one.writes.map(copyHold) }))
    })
  }

  remove(part: PreparedPart): void {
    assert(this.#parts.delete(part.ref), 'the transaction is not prepared')
    if (part.stamp === this.#oldestStamp) this.#oldestStamp = undefined
    if (this.#withRanges.delete(part)) this.#ofLog.delete(part)
    for (const hold of part.holds) this.#release(part, hold)
  }

  flush(table: Table): void {
    this.#rows.flush(table, this.#parts.values())
  }

  addTo(hash: MultisetHash): void {
    for (const part of this.#parts.values()) addRows(hash, rowsOf(part))
  }

  #index(part: PreparedPart): void {
    this.#parts.set(part)
    this.#oldestStamp &&= Math.min(this.#oldestStamp, part.stamp)
    if (part.ranges?.length) this.#withRanges.add(part)
    this.#share(part)
    for (const hold of part.holds) {
      const name = holdText(hold)
      let holders = this.#holders.get(name)
      if (holders === undefined) {
        holders = { intent: undefined, readers: undefined }
        this.#holders.set(name, holders)
      }
      if (hold.type === 'write') holders.intent = { part, next: hold.next }
      else holders.readers = (holders.readers ?? new Set<PreparedPart>()).add(part)
    }
  }

  #release(part: PreparedPart, hold: Hold): void {
    const name = holdText(hold)
    const holders = this.#holders.get(name)
    assert(holders !== undefined, 'a held key is missing from the index of holders')
    if (hold.type === 'write') holders.intent = undefined
    else holders.readers?.delete(part)
    if (holders.intent === undefined && !holders.readers?.size) this.#holders.delete(name)
  }
}

function rowsOf(part: PreparedPart): readonly Row[] {
  const { ref, holds, ranges = [] } = part
  const head: Row = [transactionKey(TRANSACTION_ROW.part, ref), encodePartHead(part)]
  const held = [...holds.map(encodeHold), ...ranges.map(encodeRange)].map(
    (value, index): Row => [transactionKey(TRANSACTION_ROW.key, ref, index), value]
  )
  return [head, ...held]
}

/** Throws Malformed if a hold is missing, orphaned or in conflict with another. */
export function loadParts(rows: readonly Row[]): readonly PreparedPart[] {
  const heads: { readonly id: TransactionId; readonly head: PartHead }[] = []
  const held = new Map<string, (Hold | RangeIntent)[]>()
  let count = 0
  for (const [key, value] of rows) {
    const { kind, index, ...id } = readTransactionKey(key)
    if (kind === TRANSACTION_ROW.part) heads.push({ id, head: decodePartHead(value) })
    else {
      const holds = held.get(transactionName(id)) ?? []
      const isRange = value[0] === RANGE || value[0] === LOG_RANGE
      holds[index] = isRange ? decodeRange(value) : decodeHold(value)
      held.set(transactionName(id), holds)
      count++
    }
  }
  const parts = heads.map(({ id, head }) => {
    const holds = held.get(transactionName(id)) ?? []
    for (let i = 0; i < Math.max(head.count, holds.length); i++) {
      if (holds[i] === undefined || i >= head.count)
        throw new Malformed('a prepared transaction has the wrong number of intents and locks')
    }
    count -= head.count
    const { anchor, knownApplied, count: _, ...fields } = head
    const ref = { ...id, anchor, knownApplied }
    const ranges = holds.filter((hold) => 'start' in hold)
    return { ...fields, ref, holds: holds.filter((hold) => 'key' in hold), ranges }
  })
  if (count !== 0) throw new Malformed('an intent or lock belongs to no prepared transaction')
  checkHolds(parts)
  return parts
}

/** Throws Malformed unless each key has either one writer or only readers. */
function checkHolds(parts: readonly PreparedPart[]): void {
  const held = new Map<string, { readonly type: Hold['type']; readonly part: PreparedPart }>()
  for (const part of parts) {
    for (const hold of part.holds) {
      const { type } = hold
      const name = holdText(hold)
      const other = held.get(name)
      const isShared = type !== 'write' && other?.type === type && other.part !== part
      if (other !== undefined && !isShared) throw new Malformed('a key has conflicting intents')
      held.set(name, { type, part })
    }
  }
}

export function holdText(hold: Hold): string {
  return hold.type === 'lock' ? lockText(hold) : keyText(hold.key)
}

/**
 * Layout: version u8 · anchor, knownApplied, time, stamp and expiry time if any, number of holds
 * varints · vote · the members of a round. Written by hand: a layout takes almost twice as long.
 */
function encodePartHead(part: PreparedPart): Uint8Array {
  const { ref, time, stamp, expiryTime, vote, holds, ranges = [] } = part
  const writer = new ByteWriter(40 + vote.results.length * 12)
  writer.u8(expiryTime !== time ? EXPIRY_VERSION : stamp === 0 ? VERSION : STAMPED_VERSION)
  writer.varint(ref.anchor).varint(ref.knownApplied).varint(time)
  if (expiryTime !== time) writer.varint(stamp).varint(expiryTime)
  else if (stamp > 0) writer.varint(stamp)
  writer.varint(holds.length + ranges.length)
  VOTE.write(writer, vote)
  if (part.members) MEMBERS.write(writer, part.members)
  return stateSlab.copy(writer.finish())
}

function decodePartHead(bytes: Uint8Array): PartHead {
  const reader = new ByteReader(bytes)
  const version = reader.u8()
  if (version < VERSION || version > EXPIRY_VERSION)
    throw new Malformed('unknown version of a prepared transaction')
  const anchor = reader.varint()
  const knownApplied = reader.varint()
  const time = reader.varint()
  const stamp = version === VERSION ? 0 : reader.varint()
  const expiryTime = version === EXPIRY_VERSION ? reader.varint() : time
  const count = reader.varint()
  const vote = VOTE.read(reader)
  const members = reader.remaining > 0 ? MEMBERS.read(reader) : undefined
  reader.end()
  return { anchor, knownApplied, time, stamp, expiryTime, count, vote, members }
}

/**
 * Layout: kind u8 · key with its length. A put continues: revision, created varints · optional
 * expiresAt and lease varints · optional attributes · page changes, if there is a page set ·
 * value to the end.
 */
function encodeHold(hold: Hold): Uint8Array {
  const next = hold.type === 'write' ? hold.next : undefined
  const writer = new ByteWriter(hold.key.length + (next?.value.length ?? 0) + 32)
  if (next === undefined) writer.u8(kindOf(hold)).bytes(hold.key)
  else {
    const put = next.expiresAt === undefined ? PUT : PUT_EXPIRING
    const kind = next.lease === undefined ? put : put | HAS_LEASE
    writer.u8(next.attributes === undefined ? kind : kind | HAS_ATTRIBUTES).bytes(hold.key)
    writer.varint(next.revision).varint(next.created)
    if (next.expiresAt !== undefined) writer.varint(next.expiresAt)
    if (next.lease !== undefined) writer.varint(next.lease)
    if (next.attributes !== undefined) writer.raw(encodeAttributes(next.attributes))
    if (next.attributes?.pageSet) writePageChanges(writer, next.pages ?? [])
    writer.raw(next.value)
  }
  return stateSlab.copy(writer.finish())
}

/** Layout: kind u8 · start · 0, or 1 and the end. It needs cluster version 2. */
function encodeRange(span: RangeIntent): Uint8Array {
  const writer = new ByteWriter(64).u8(span.isOfLog ? LOG_RANGE : RANGE)
  KEY_SPAN.write(writer, span)
  return stateSlab.copy(writer.finish())
}

function decodeRange(bytes: Uint8Array): RangeIntent {
  const reader = new ByteReader(bytes.subarray(1))
  const span = KEY_SPAN.read(reader)
  reader.end()
  return { ...span, isOfLog: bytes[0] === LOG_RANGE }
}

function copySpan({ start, end, isOfLog }: RangeIntent): RangeIntent {
  return { start: stateSlab.copy(start), end: end && stateSlab.copy(end), isOfLog }
}

function kindOf(hold: Hold): number {
  if (hold.type === 'lock') return hold.isInternal ? INTERNAL : LOCK
  return hold.type === 'read' ? READ : DELETE
}

function copyHold<H extends Hold>(hold: H): H {
  const key = stateSlab.copy(hold.key)
  const next = hold.type === 'write' ? hold.next : undefined
  if (next === undefined) return { ...hold, key }
  return { type: 'write', key, next: { ...next, value: stateSlab.copy(next.value) } } as H
}

/** Throws Malformed. The key and the value are views into `bytes`. */
function decodeHold(bytes: Uint8Array): Hold {
  const reader = new ByteReader(bytes)
  const kind = reader.u8()
  const key = reader.bytes(KEY_BYTES_MAX)
  if (kind === READ || kind === DELETE || kind === LOCK || kind === INTERNAL) {
    reader.end()
    if (kind === READ) return { type: 'read', key }
    if (kind === DELETE) return { type: 'write', key, next: undefined }
    return { type: 'lock', isInternal: kind === INTERNAL, key }
  }
  const put = kind & ~(HAS_ATTRIBUTES | HAS_LEASE)
  if (put !== PUT && put !== PUT_EXPIRING) throw new Malformed(`unknown intent type ${kind}`)
  const head = { revision: reader.varint(), created: reader.varint() }
  const expiry = put === PUT_EXPIRING ? { expiresAt: reader.varint() } : {}
  const lease = kind & HAS_LEASE ? { lease: reader.varint() } : {}
  const more = kind & HAS_ATTRIBUTES ? { attributes: readAttributes(reader) } : {}
  const paged = more.attributes?.pageSet ? { pages: readPageChanges(reader) } : {}
  const value = reader.raw(reader.remaining)
  return { type: 'write', key, next: { ...head, ...expiry, ...lease, ...more, ...paged, value } }
}
