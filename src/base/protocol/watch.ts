import { type Attributes, encodeAttributes, readAttributes } from './attributes.ts'
import { ByteReader, ByteWriter, compareBytes, Malformed } from './bytes.ts'
import type { GroupId } from './ids.ts'
import { FRAME_BODY_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX } from './limits.ts'
import type { KeySpan } from './scan.ts'

/** The watcher has received all changes of `group` up to and including position `after`. */
export interface GroupPosition {
  readonly group: GroupId
  readonly after: number
}

export interface WatchQuery {
  readonly span: KeySpan
  /** A soft limit on the response size. With 0, the node reports only which groups it can serve. */
  readonly bytesMax: number
  /** How long the node may wait for a change before it responds (long polling). */
  readonly holdMs: number
  readonly positions: readonly GroupPosition[]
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
}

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
  /** In apply order. The changes of one position are never split across pages. */
  readonly changes: readonly WatchedChange[]
}

/**
 * How long a node usually holds a poll that has no changes. A poll that asks for longer may also
 * end after this time, so that the watcher can advance its positions before they are compacted.
 */
export const SHORT_HOLD_MS = 2_000
/** The longest time for which a node holds a poll. */
export const LONG_HOLD_MS = 30_000
/** The first cluster version in which a watcher may ask for LONG_HOLD_MS. */
export const LONG_HOLD_SINCE = 2
export const WATCH_GROUPS_MAX = 8_192
/** A range bound can be one byte longer than a key, because `keyAfter` appends a byte. */
const BOUND_BYTES_MAX = KEY_BYTES_MAX + 1
const DELETED = 0
const EXPIRED = 1
const PUT = 2
/** Sent only to receivers with protocol version 2 or later. */
const PUT_WITH_ATTRIBUTES = 3
const VERSION = 1

/**
 * Layout: version u8 · start with its length · has end u8 · end with its length · bytesMax, holdMs,
 * count varints · positions (group, after varints).
 */
export function encodeWatchQuery(query: WatchQuery): Uint8Array {
  const { span, bytesMax, holdMs, positions } = query
  const writer = new ByteWriter(64 + positions.length * 8).u8(VERSION)
  writer.bytes(span.start).u8(span.end === undefined ? 0 : 1)
  if (span.end !== undefined) writer.bytes(span.end)
  writer.varint(bytesMax).varint(holdMs).varint(positions.length)
  for (const { group, after } of positions) writer.varint(group).varint(after)
  return writer.finish()
}

/** Throws Malformed. The bounds of `span` are views into `bytes`. */
export function decodeWatchQuery(bytes: Uint8Array): WatchQuery {
  const reader = new ByteReader(bytes)
  if (reader.u8() !== VERSION) throw new Malformed('unknown watch query version')
  const start = reader.bytes(BOUND_BYTES_MAX)
  const end = reader.u8() === 0 ? undefined : reader.bytes(BOUND_BYTES_MAX)
  const bytesMax = reader.varint()
  const holdMs = reader.varint()
  const positions = reader.list(WATCH_GROUPS_MAX, () => ({
    group: reader.varint(),
    after: reader.varint()
  }))
  reader.end()
  return { span: { start, end }, bytesMax, holdMs, positions }
}

/**
 * Layout: version u8 · count, pages.
 * Page: group · verdict u8 · upTo, applied · count, changes.
 * Change: position, ordinal · kind u8 · key · revision · for a put: optional attributes, value.
 */
export function encodeWatchResponse(pages: readonly WatchPage[], bytes = 256): Uint8Array {
  const writer = new ByteWriter(bytes).u8(VERSION).varint(pages.length)
  for (const { group, verdict, upTo, applied, changes } of pages) {
    writer.varint(group).u8(WATCH_VERDICTS.indexOf(verdict)).varint(upTo)
    writer.varint(applied).varint(changes.length)
    for (const change of changes) writeChange(writer, change)
  }
  return writer.finish()
}

function writeChange(writer: ByteWriter, change: WatchedChange): void {
  const { position, ordinal, key, revision, value, attributes, expired } = change
  writer.varint(position).varint(ordinal)
  if (value === undefined) writer.u8(expired ? EXPIRED : DELETED)
  else writer.u8(attributes === undefined ? PUT : PUT_WITH_ATTRIBUTES)
  writer.bytes(key).varint(revision)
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
  const verdict = WATCH_VERDICTS[reader.u8()]
  if (verdict === undefined) throw new Malformed('unknown verdict in a watch page')
  const upTo = reader.varint()
  const applied = reader.varint()
  const count = reader.varint()
  if (count > reader.remaining) throw new Malformed(`the page is too short for ${count} changes`)
  const changes: WatchedChange[] = []
  let last: WatchedChange | undefined
  for (let i = 0; i < count; i++) {
    const change = readChange(reader)
    const { position, ordinal } = change
    const isInOrder =
      last === undefined ||
      position > last.position ||
      (position === last.position && ordinal > last.ordinal)
    if (!isInOrder || position > upTo)
      throw new Malformed('a watch page has its changes out of order')
    changes.push(change)
    last = change
  }
  return { group, verdict, upTo, applied, changes }
}

function readChange(reader: ByteReader): WatchedChange {
  const position = reader.varint()
  const ordinal = reader.varint()
  const kind = reader.u8()
  if (kind > PUT_WITH_ATTRIBUTES) throw new Malformed('unknown kind of change')
  const key = reader.bytes(KEY_BYTES_MAX)
  const revision = reader.varint()
  const more = kind === PUT_WITH_ATTRIBUTES ? { attributes: readAttributes(reader) } : {}
  const value = kind >= PUT ? reader.bytes(VALUE_BYTES_MAX) : undefined
  return { position, ordinal, key, revision, value, ...more, expired: kind === EXPIRED }
}

export function isWithin(key: Uint8Array, { start, end }: KeySpan): boolean {
  return compareBytes(key, start) >= 0 && (end === undefined || compareBytes(key, end) < 0)
}

/** The response to a `position` request: the current value of the group's counter. */
export function encodePosition(position: number): Uint8Array {
  return new ByteWriter(8).varint(position).finish()
}

export function decodePosition(bytes: Uint8Array): number {
  const reader = new ByteReader(bytes)
  const position = reader.varint()
  reader.end()
  return position
}
