import { utf8 } from '../../base/protocol/bytes.ts'
import type { ClusterId } from '../../base/protocol/ids.ts'
import type { Stamp } from '../../base/protocol/stamp.ts'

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

export interface Cursor {
  readonly source: CopyIdentity
  readonly position: Position
}

/** Whether the target shows the source at `stamp`. */
export const isComplete = ({ stamp, completeAt, scan }: Position): boolean =>
  scan === undefined && stamp >= completeAt

/** `complete` is for the target's readers. */
export const encodeCursor = (cursor: Cursor): Uint8Array =>
  utf8(JSON.stringify({ format: FORMAT, complete: isComplete(cursor.position), ...cursor }))

/** Returns undefined for any other value. */
export function decodeCursor(value: Uint8Array): Cursor | undefined {
  const { format, source, position } = Object(parseJson(value))
  const { stamp, written, completeAt, scan = { at: 0, start: '' } } = Object(position)
  const isValid =
    format === FORMAT &&
    [stamp, written, completeAt, scan?.at].every((n) => Number.isSafeInteger(n) && n >= 0) &&
    [source?.cluster, source?.prefix, scan.start].every((text) => typeof text === 'string')
  return isValid ? { source, position } : undefined
}

function parseJson(value: Uint8Array): unknown {
  try {
    return JSON.parse(new TextDecoder().decode(value))
  } catch {
    return undefined
  }
}
