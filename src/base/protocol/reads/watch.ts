import { ByteReader, ByteWriter, compareBytes, Malformed } from '../bytes.ts'
import { text, type ValueOf, varint } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import type { Stamp } from '../history/stamp.ts'
import type { GroupId } from '../ids.ts'
import { type Attributes, encodeAttributes, readAttributes } from '../keys/attributes.ts'
import type { Origin } from '../keys/origin.ts'
import { FRAME_BODY_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX } from '../limits.ts'
import { NODE_ID_LENGTH_MAX } from '../links/request.ts'
import { BOUND, KEY_SPAN, type KeySpan } from './scan.ts'

/** The watcher has received all changes of `group` up to and including position `after`. */
export interface GroupPosition {
  readonly group: GroupId
  readonly after: number
  /** With a HistoryQuery: the `nextBlock` of the page that has led to `after`. */
  readonly block?: number
}

/** Asks for changes from the stored history of the partitions, never from memory. */
export interface HistoryQuery {
  /** Omits the changes up to this stamp. Unless it is 0, the position 0 means "start there". */
  readonly since: Stamp
  readonly previous: boolean
  /** Asks for ChangeDetails. */
  readonly details?: boolean | undefined
  /** Asks for ChangeDetails and empty values. It excludes `previous`. */
  readonly keysOnly?: boolean | undefined
  /**
   * Asks for the stored bytes, whatever the span. Positions are then offsets in the history. Each
   * change is a piece of a block: it ends at its `position`, and its `revision` is its offset in
   * the block. A page ends where a block ends so far. It needs an admin.
   */
  readonly blocks?: boolean
  /** Unless it is 0, the poll ends once all its groups are closed up to this stamp. */
  readonly closeUpTo: Stamp
}

export interface WatchQuery {
  readonly span: KeySpan
  /** A soft limit on the response size. With 0, the node reports only which groups it can serve. */
  readonly bytesMax: number
  /** How long the node may wait for a change before it responds (long polling). */
  readonly holdMs: number
  readonly positions: readonly GroupPosition[]
  /** Asks for the stamps of the changes. */
  readonly stamps?: boolean
  /** Requires `stamps`. */
  readonly history?: HistoryQuery | undefined
}

export interface WatchedRecord {
  readonly value: Uint8Array
  readonly revision: number
  readonly attributes?: Attributes
}

/** What an undo or a copy needs to know of a change, beside its values. */
export interface ChangeDetails {
  /** Undefined for a change from before cluster version 5. */
  readonly origin?: Origin | undefined
  /** Whether the key was leased before or after the change. */
  readonly isLeased: boolean
  /** The key was leased only before the change. */
  readonly endsLease?: true
  /** In cluster time. */
  readonly expiresAt?: number | undefined
  readonly previousExpiresAt?: number | undefined
}

export interface WatchedChange {
  /** The group's revision counter at the command that made the change. */
  readonly position: number
  /**
   * The index of this change among all changes made by the same command, including changes to
   * unwatched keys.
   */
  readonly ordinal: number
  readonly key: Uint8Array
  readonly revision: number
  /** Undefined if the key was deleted or has expired. */
  readonly value: Uint8Array | undefined
  readonly attributes?: Attributes
  readonly expired: boolean
  /** Absent unless the query asks for it, and for a change from before cluster version 4. */
  readonly stamp?: Stamp
  /** Absent unless the query asks for it, and if the key did not exist. */
  readonly previous?: WatchedRecord
  /** Absent unless the query asks for it. */
  readonly details?: ChangeDetails
  /** Takes the place of `previous` if the old value was damaged when the change replaced it. */
  readonly previousLost?: true
}

export type ChangeDraft = { -readonly [Field in keyof WatchedChange]: WatchedChange[Field] }

/**
 * - `ok`: the page contains all changes up to `upTo`.
 * - `compacted`: the group has a leader, but this replica's history no longer reaches the position.
 * - `elsewhere`: this node has no replica that can answer.
 * - `stale`: the replica has had no recent contact with its leader, so it may be behind.
 * - `ahead`: the group has not reached the position, so it comes from a different history.
 */
const WATCH_VERDICTS = ['ok', 'compacted', 'elsewhere', 'stale', 'ahead'] as const
export type WatchVerdict = (typeof WATCH_VERDICTS)[number]

/** The changes of one group. A group without a page in the response has no new changes. */
export interface WatchPage {
  readonly group: GroupId
  readonly verdict: WatchVerdict
  /** If `verdict` is `ok`, the page has all requested changes up to this position. */
  readonly upTo: number
  /** A log index at which all these changes had been applied, or 0 if there are no changes. */
  readonly applied: number
  /** In apply order. Only a page with a `nextBlock` may end with a part of position `upTo + 1`. */
  readonly changes: readonly WatchedChange[]
  /** Only in answer to a HistoryQuery. */
  readonly history?: HistoryProgress
}

export type HistoryProgress = ValueOf<typeof HISTORY_PROGRESS>
const HISTORY_PROGRESS = struct({
  /** No change with a stamp up to this one follows the page. It may be below an earlier page's. */
  closed: varint,
  /** At least the stamp of the group's last change, watched or not. */
  latest: varint,
  /** The block with which to continue if the page was cut short, and otherwise 0. */
  nextBlock: varint,
  /** The group's leader if that is another node, and otherwise empty. */
  leader: text(NODE_ID_LENGTH_MAX)
})

/**
 * How long a node usually holds a poll that has no changes. A poll that asks for longer may also
 * end after this time, so that the watcher can advance its positions before they are compacted.
 */
export const SHORT_HOLD_MS = 2_000
/** The longest time for which a node holds a poll. */
export const LONG_HOLD_MS = 30_000
export const WATCH_GROUPS_MAX = 8_192
const DELETED = 0
const EXPIRED = 1
const PUT = 2
const PUT_WITH_ATTRIBUTES = 3
/** Flags in the kind of a change. Without NEW_STAMP, it has the stamp of the change before it. */
const HAS_DETAILS = 0x08
const NEW_STAMP = 0x10
const HAS_PREVIOUS = 0x20
const PREVIOUS_HAS_ATTRIBUTES = 0x40
const PREVIOUS_LOST = 0x80
const CHANGE_FLAGS =
  HAS_DETAILS | NEW_STAMP | HAS_PREVIOUS | PREVIOUS_HAS_ATTRIBUTES | PREVIOUS_LOST
/** Flags in the details of a change. */
const IS_LEASED = 1
const ENDS_LEASE = 2
/** A flag in the verdict of a page. */
const HAS_PROGRESS = 0x80
const VERSION = 1
/** The versions of a query whose response may have the flags above. */
const WITH_STAMPS = 2
const WITH_HISTORY = 3
const WITH_DETAILS = 4
const WITH_BLOCKS = 5
const KEYS_ONLY = 6

export const asksForBlocks = (query: Uint8Array): boolean => query[0] === WITH_BLOCKS

// Queries and responses are written by hand for speed.

/**
 * Layout: version u8 · from version 3: since varint, previous u8, closeUpTo varint · start with its
 * length · has end u8 · end with its length · bytesMax, holdMs, count varints · positions (group,
 * after, and from version 3 block, as varints).
 */
export function encodeWatchQuery(query: WatchQuery): Uint8Array {
  const { span, bytesMax, holdMs, positions, stamps, history } = query
  const writer = new ByteWriter(64 + positions.length * 8)
  if (history === undefined) writer.u8(stamps ? WITH_STAMPS : VERSION)
  else {
    const version = history.keysOnly ? KEYS_ONLY : history.details ? WITH_DETAILS : WITH_HISTORY
    writer.u8(history.blocks ? WITH_BLOCKS : version).varint(history.since)
    writer.u8(history.previous ? 1 : 0).varint(history.closeUpTo)
  }
  KEY_SPAN.write(writer, span)
  writer.varint(bytesMax).varint(holdMs).varint(positions.length)
  for (const { group, after, block = 0 } of positions) {
    writer.varint(group).varint(after)
    if (history !== undefined) writer.varint(block)
  }
  return writer.finish()
}

/** Throws Malformed. The bounds of `span` are views into `bytes`. */
export function decodeWatchQuery(bytes: Uint8Array): WatchQuery {
  const reader = new ByteReader(bytes)
  const version = reader.u8()
  if (version < VERSION || version > KEYS_ONLY) throw new Malformed('unknown watch query version')
  const details = version === WITH_DETAILS && { details: true }
  const history =
    version >= WITH_HISTORY
      ? {
          since: reader.varint(),
          previous: reader.boolean(),
          closeUpTo: reader.varint(),
          ...details,
          ...(version === KEYS_ONLY && { details: true, keysOnly: true }),
          ...(version === WITH_BLOCKS && { blocks: true })
        }
      : undefined
  if (history?.keysOnly && history.previous) throw new Malformed('a query for keys asks for values')
  const start = BOUND.read(reader)
  const end = reader.u8() === 0 ? undefined : BOUND.read(reader)
  const bytesMax = reader.varint()
  const holdMs = reader.varint()
  const positions = reader.list(WATCH_GROUPS_MAX, (): GroupPosition => {
    const position = { group: reader.varint(), after: reader.varint() }
    return history === undefined ? position : { ...position, block: reader.varint() }
  })
  reader.end()
  const query = { span: { start, end }, bytesMax, holdMs, positions }
  return version === VERSION ? query : { ...query, stamps: true, history }
}

/**
 * Layout: version u8 · count, pages.
 * Page: group · verdict u8 · upTo, applied · optional closed, latest, nextBlock, leader · count,
 * changes.
 * Change: position, ordinal · kind u8 · key · record · optional stamp · optional previous record ·
 * optional details. Record: revision · unless deleted: optional attributes, value.
 */
export function encodeWatchResponse(pages: readonly WatchPage[], bytes = 256): Uint8Array {
  const writer = new ByteWriter(bytes).u8(VERSION).varint(pages.length)
  for (const { group, verdict, upTo, applied, changes, history } of pages) {
    writer.varint(group).u8(WATCH_VERDICTS.indexOf(verdict) | (history ? HAS_PROGRESS : 0))
    writer.varint(upTo).varint(applied)
    if (history !== undefined) HISTORY_PROGRESS.write(writer, history)
    writer.varint(changes.length)
    let lastStamp: Stamp | undefined
    for (const change of changes) {
      writeChange(writer, change, lastStamp)
      lastStamp = change.stamp
    }
  }
  return writer.finish()
}

function writeChange(
  writer: ByteWriter,
  change: WatchedChange,
  lastStamp: Stamp | undefined
): void {
  const { position, ordinal, key, value, attributes, expired, stamp, previous } = change
  const flags =
    (stamp === lastStamp ? 0 : NEW_STAMP) |
    (change.details === undefined ? 0 : HAS_DETAILS) |
    (previous === undefined ? 0 : HAS_PREVIOUS) |
    (previous?.attributes === undefined ? 0 : PREVIOUS_HAS_ATTRIBUTES) |
    (change.previousLost ? PREVIOUS_LOST : 0)
  writer.varint(position).varint(ordinal)
  if (value === undefined) writer.u8(flags | (expired ? EXPIRED : DELETED))
  else writer.u8(flags | (attributes === undefined ? PUT : PUT_WITH_ATTRIBUTES))
  writeRecord(writer.bytes(key), change)
  if (stamp !== lastStamp) writer.varint(stamp ?? 0)
  if (previous !== undefined) writeRecord(writer, previous)
  if (change.details !== undefined) writeDetails(writer, change.details)
}

/** Layout: flags u8 · origin, expiresAt and previousExpiresAt, each plus one, or 0 if absent. */
function writeDetails(writer: ByteWriter, details: ChangeDetails): void {
  const { isLeased, origin = -1, expiresAt = -1, previousExpiresAt = -1 } = details
  writer.u8((isLeased ? IS_LEASED : 0) | (details.endsLease ? ENDS_LEASE : 0))
  for (const number of [origin, expiresAt, previousExpiresAt])
    writer.varint(Math.min(number + 1, Number.MAX_SAFE_INTEGER))
}

function readDetails(reader: ByteReader): ChangeDetails {
  const flags = reader.flags(IS_LEASED | ENDS_LEASE)
  const isLeased = (flags & IS_LEASED) !== 0
  const read = (): number | undefined => {
    const number = reader.varint()
    return number === 0 ? undefined : number - 1
  }
  const details = { isLeased, origin: read(), expiresAt: read(), previousExpiresAt: read() }
  return flags & ENDS_LEASE ? { ...details, endsLease: true } : details
}

function writeRecord(writer: ByteWriter, record: WatchedChange | WatchedRecord): void {
  const { revision, attributes, value } = record
  writer.varint(revision)
  if (attributes !== undefined) writer.raw(encodeAttributes(attributes))
  if (value !== undefined) writer.bytes(value)
}

/** Throws Malformed if the changes are invalid or out of order. Returns views into `bytes`. */
export function decodeWatchResponse(bytes: Uint8Array): readonly WatchPage[] {
  if (bytes.length > FRAME_BODY_BYTES_MAX) throw new Malformed('the watch response is too large')
  const reader = new ByteReader(bytes)
  if (reader.u8() !== VERSION) throw new Malformed('unknown watch response version')
  const pages = reader.list(WATCH_GROUPS_MAX, readPage)
  reader.end()
  return pages
}

function readPage(reader: ByteReader): WatchPage {
  const group = reader.varint()
  const tag = reader.u8()
  const verdict = WATCH_VERDICTS[tag & ~HAS_PROGRESS]
  if (verdict === undefined) throw new Malformed('unknown verdict in a watch page')
  const upTo = reader.varint()
  const applied = reader.varint()
  const history = tag & HAS_PROGRESS ? HISTORY_PROGRESS.read(reader) : undefined
  const positionMax = history?.nextBlock ? upTo + 1 : upTo
  const count = reader.varint()
  if (count > reader.remaining) throw new Malformed(`the page is too short for ${count} changes`)
  const changes: WatchedChange[] = []
  let last: WatchedChange | undefined
  for (let i = 0; i < count; i++) {
    const change = readChange(reader, last?.stamp)
    const { position, ordinal } = change
    const isInOrder =
      last === undefined ||
      position > last.position ||
      (position === last.position && ordinal > last.ordinal)
    if (!isInOrder || position > positionMax)
      throw new Malformed('a watch page has its changes out of order')
    changes.push(change)
    last = change
  }
  return { group, verdict, upTo, applied, changes, ...(history && { history }) }
}

function readChange(reader: ByteReader, lastStamp: Stamp | undefined): WatchedChange {
  const position = reader.varint()
  const ordinal = reader.varint()
  const tag = reader.u8()
  const kind = tag & ~CHANGE_FLAGS
  if (kind > PUT_WITH_ATTRIBUTES) throw new Malformed('unknown kind of change')
  const key = reader.bytes(KEY_BYTES_MAX)
  const revision = reader.varint()
  const expired = kind === EXPIRED
  const change: ChangeDraft = { position, ordinal, key, revision, value: undefined, expired }
  if (kind === PUT_WITH_ATTRIBUTES) change.attributes = readAttributes(reader)
  if (kind >= PUT) change.value = reader.bytes(VALUE_BYTES_MAX)
  const stamp = tag & NEW_STAMP ? reader.varint() : lastStamp
  if (stamp) change.stamp = stamp
  if (tag & PREVIOUS_LOST) change.previousLost = true
  if (tag & HAS_PREVIOUS) {
    change.previous = {
      revision: reader.varint(),
      ...(tag & PREVIOUS_HAS_ATTRIBUTES ? { attributes: readAttributes(reader) } : {}),
      value: reader.bytes(VALUE_BYTES_MAX)
    }
  }
  if (tag & HAS_DETAILS) change.details = readDetails(reader)
  return change
}

/** The size of the key and the values of a change. */
export function bytesOfChange({ key, value, previous }: WatchedChange): number {
  return key.length + (value?.length ?? 0) + (previous?.value.length ?? 0)
}

export function isWithin(key: Uint8Array, { start, end }: KeySpan): boolean {
  return compareBytes(key, start) >= 0 && (end === undefined || compareBytes(key, end) < 0)
}

/** The response to a `position` request: the current value of the group's counter. */
export const POSITION = varint
