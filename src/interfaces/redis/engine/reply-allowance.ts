import { tupleBytes } from './values/page.ts'
import type { StreamEntry } from './values/stream.ts'

/** Leaves room below the limit of a write, which covers its reply and its changes. */
const BYTES_MAX = 7 * 1024 * 1024
/** The id and the headers of an entry in the reply, and its two rows as a pending entry. */
const ENTRY_BYTES = 192
const FIELD_BYTES = 5
export const ENTRIES_MAX = Math.ceil(BYTES_MAX / ENTRY_BYTES)

/** What the deliveries of one transaction or script share, because they have one reply. */
export interface Deliveries {
  bytes: number
  /** The number of deliveries that have begun, and of those that the call is known to have. */
  begun: number
  expected: number
}

export const DELIVERING_COMMANDS: ReadonlySet<string> = new Set(['xreadgroup', 'xautoclaim'])

/**
 * Ends a delivery of stream entries before its reply is too large. Consumers must expect fewer
 * entries than they asked for, and get the rest with their next command.
 */
export class ReplyAllowance {
  readonly #entryBytes: number
  readonly #call: Deliveries
  #isEmpty = true

  /** `names` are stored with each pending entry. */
  constructor(db: { deliveries: Deliveries | undefined }, ...names: readonly string[]) {
    db.deliveries ??= { bytes: 0, begun: 0, expected: 0 }
    const call = db.deliveries
    this.#call = call
    call.expected = Math.max(call.expected, ++call.begun)
    this.#entryBytes = ENTRY_BYTES + 2 * names.join('').length
  }

  /**
   * Counts the entry if it fits into the first `share` of the allowance. The first entry always
   * does.
   */
  admits(entry: StreamEntry, share = 1): boolean {
    const call = this.#call
    const bytes = call.bytes + this.#entryBytes + tupleBytes(entry) + FIELD_BYTES * entry.length
    const bytesMax = (BYTES_MAX * (call.begun - 1 + share)) / call.expected
    if (!this.#isEmpty && bytes > bytesMax) return false
    this.#isEmpty = false
    call.bytes = bytes
    return true
  }
}
