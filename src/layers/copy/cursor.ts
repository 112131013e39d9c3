import { jsonValue, utf8 } from '../../base/protocol/bytes.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import type { ClusterId, GroupId } from '../../base/protocol/ids.ts'

const FORMAT = 1

/** What a target is a copy of. Keys in a cursor have one character for each byte. */
export interface CopyIdentity {
  readonly cluster: ClusterId
  readonly prefix: string
  readonly keep: boolean
}

/** How far a copy has come. */
export interface Position {
  /** The changes up to this stamp need not be read again. */
  readonly stamp: Stamp
  /** Nor do this many further changes, which are the first pieces of a divided step. */
  readonly written: number
  /** Nothing in the target is newer than this stamp or `stamp`, unless a scan is unfinished. */
  readonly completeAt: Stamp
  /** Once `stamp` has reached `at`, the keys from `start` on must be compared. */
  readonly scan?: { readonly at: Stamp; readonly start: string } | undefined
}

/** What the copier has seen of the source. One on older copies of its disks lacks some of it. */
export interface Seen {
  /** The sum of the revision counters of the prefix's partitions. */
  readonly revisions: number
  /** The last change that the feed has delivered. */
  readonly change?: { readonly stamp: Stamp; readonly group: GroupId } | undefined
}

export interface Cursor {
  readonly source: CopyIdentity
  readonly position: Position
  readonly seen: Seen
}

/** Whether the target shows the source at `stamp`. */
export const isComplete = ({ stamp, completeAt, scan }: Position): boolean =>
  scan === undefined && stamp >= completeAt

/** `complete` and `time`, the date of the position, are for the target's readers. */
export function encodeCursor(cursor: Cursor, time: number): Uint8Array {
  const complete = isComplete(cursor.position)
  return utf8(JSON.stringify({ format: FORMAT, complete, time: complete ? time : 0, ...cursor }))
}

/** Returns undefined for any other value. */
export function decodeCursor(value: Uint8Array): Cursor | undefined {
  const { format, source, position, seen } = Object(jsonValue(value))
  const { stamp, written, completeAt, scan = { at: 0, start: '' } } = Object(position)
  const { revisions, change = { stamp: 0, group: 0 } } = Object(seen)
  const numbers = [stamp, written, completeAt, scan?.at, revisions, change?.stamp, change?.group]
  const isValid =
    format === FORMAT &&
    numbers.every((n) => Number.isSafeInteger(n) && n >= 0) &&
    [source?.cluster, source?.prefix, scan.start].every((text) => typeof text === 'string')
  return isValid ? { source, position, seen } : undefined
}
