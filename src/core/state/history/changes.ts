import type { Boundary } from '../../../base/protocol/history-operation.ts'
import type { Origin } from '../../../base/protocol/origin.ts'
import type { Section } from '../../../base/protocol/redis/databases.ts'
import type { Stamp } from '../../../base/protocol/stamp.ts'
import type { KeyChange } from '../keys.ts'
import type { PageDifference } from './page-difference.ts'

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
