import { tupleBytes } from './values/page.ts'
import type { StreamEntry } from './values/stream.ts'

/** Leaves room below the limit of a write, which covers its reply and its changes. */
const BYTES_MAX = 7 * 1024 * 1024
/** The id and the headers of an entry in the reply, and its two rows as a pending entry. */
const ENTRY_BYTES = 192
const FIELD_BYTES = 5
export const ENTRIES_MAX = Math.ceil(BYTES_MAX / ENTRY_BYTES)

/**
 * Ends a delivery of stream entries before its reply is too large. Consumers must expect fewer
 * entries than they asked for, and get the rest with their next command.
 */
export class ReplyAllowance {
  readonly #entryBytes: number
  #bytes = 0

  /** `names` are stored with each pending entry. */
  constructor(...names: readonly string[]) {
    this.#entryBytes = ENTRY_BYTES + 2 * names.join('').length
  }

  /**
   * Counts the entry if it fits into the first `share` of the allowance. The first entry always
   * does.
   */
  admits(entry: StreamEntry, share = 1): boolean {
    const bytes = this.#bytes + this.#entryBytes + tupleBytes(entry) + FIELD_BYTES * entry.length
    if (this.#bytes > 0 && bytes > share * BYTES_MAX) return false
    this.#bytes = bytes
    return true
  }
}
