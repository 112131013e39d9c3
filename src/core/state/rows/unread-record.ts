// One command can replace a thousand large values, and copy each into the history and into every
// open backup. To read them all would block the node for seconds. So a table with many unflushed
// rows returns only the head of such a record, and completes the copy when it flushes or reads it.
// Only that head enters a replicated hash (lost-record.ts), so replicas need not agree on this.

/** A row without the record that belongs `at` there, and without its hash. */
export interface Draft {
  readonly bytes: Uint8Array
  readonly at: number
}

export interface UnreadRecord {
  readonly length: number
  /** Sets the row that `draft` becomes with this record. */
  copyTo(rowKey: Uint8Array, draft: Draft): void
}

/** By the head that `Table.get` has returned for a `copy`. */
export const UNREAD_RECORDS = new WeakMap<Uint8Array, UnreadRecord>()
