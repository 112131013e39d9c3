import type { RecordedKey } from '../../../base/protocol/history/block.ts'
import { decodeRecord, type KeyRecord } from '../../../base/protocol/keys/record.ts'
import {
  bytesOfChange,
  type ChangeDetails,
  type ChangeDraft,
  isWithin,
  type WatchedChange,
  type WatchedRecord,
  type WatchQuery
} from '../../../base/protocol/reads/watch.ts'
import { changedKey, changedRecord } from '../../state/keys/keys.ts'
import { isPlaceholder } from '../../state/rows/lost-record.ts'
import type { StampedChange } from './recent-changes.ts'

const NO_BYTES = new Uint8Array(0)

/** What a poll may still return, examine in memory, and read of the stored history. */
export interface Budget {
  bytes: number
  changes: number
  blockBytes: number
}

export function isSpent({ bytes, changes, blockBytes }: Budget): boolean {
  return bytes <= 0 || changes <= 0 || blockBytes <= 0
}

/** Collects the changes that a query asks for, whether they come from memory or from blocks. */
export class PageContents {
  readonly changes: WatchedChange[] = []
  bytes = 0
  readonly #query: WatchQuery
  readonly #budget: Budget

  constructor(query: WatchQuery, budget: Budget) {
    this.#query = query
    this.#budget = budget
  }

  /** Only a change from the stored history is `recorded`. */
  offer(change: StampedChange, ordinal: number, recorded?: RecordedKey): void {
    const previous = recorded?.previous
    const { span, stamps, history } = this.#query
    const { position, revision, expired, stamp } = change
    const key = changedKey(change)
    if (!isWithin(key, span) || (history !== undefined && stamp <= history.since)) return
    const record = changedRecord(change)
    const watched: ChangeDraft = { position, ordinal, key, revision, value: record?.value, expired }
    if (history?.keysOnly && record !== undefined) watched.value = NO_BYTES
    if (record?.attributes !== undefined) watched.attributes = record.attributes
    if (stamps && stamp > 0) watched.stamp = stamp
    if (history?.previous && previous !== undefined) {
      if (isPlaceholder(previous)) watched.previousLost = true
      else watched.previous = watchedRecord(previous)
    }
    if (history?.details && recorded !== undefined) watched.details = detailsOf(recorded, record)
    const bytes = bytesOfChange(watched) + 16
    this.bytes += bytes
    this.#budget.bytes -= bytes
    this.changes.push(watched)
  }
}

function detailsOf({ origin, previous }: RecordedKey, after: KeyRecord | undefined): ChangeDetails {
  const before = previous && decodeRecord(previous)
  const isLeased = (after?.lease ?? before?.lease) !== undefined
  const expiry = { expiresAt: after?.expiresAt, previousExpiresAt: before?.expiresAt }
  const endsLease = isLeased && after?.lease === undefined
  return { origin, isLeased, ...expiry, ...(endsLease && { endsLease }) }
}

function watchedRecord(encoded: Uint8Array): WatchedRecord {
  const { value, revision, attributes } = decodeRecord(encoded)
  return attributes === undefined ? { value, revision } : { value, revision, attributes }
}
