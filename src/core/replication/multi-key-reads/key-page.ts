import { NO_BYTES } from '../../../base/protocol/bytes.ts'
import type { KeyRecord } from '../../../base/protocol/keys/record.ts'
import { isWithin } from '../../../base/protocol/reads/watch.ts'
import {
  dataSpan,
  EXPIRY_SPAN,
  expiryKey,
  keyText,
  readExpiryKey
} from '../../state/rows/row-keys.ts'
import type { RangePage } from '../../storage/cache/range-read.ts'
import type { ReadView } from '../partition/read-view.ts'
import type { Scan } from './merged-scan.ts'
import type { ReadTime } from './visibility.ts'

const DUE_KEYS_MAX = 256
const LIVE: KeyRecord = { value: NO_BYTES, revision: 0, created: 0 }

/** Rows without their records, which take several times as long to read as the keys. */
export interface KeyPage extends RangePage {
  /** Stands in for the record. It has an expiry time only if that decides about the key. */
  recordOf(key: Uint8Array): KeyRecord
}

/** Whether a key is hidden only if it has expired, which the expiry index tells. */
export function mayReadKeyPage({ request, replica: { state }, onPage }: Scan): boolean {
  const isPlain = state.quarantine === undefined && state.databases.flushed.isEmpty
  return request.areKeysEnough === true && isPlain && onPage === undefined
}

/** Reads the keys and the expiry index at one moment. Without a page, the records are needed. */
export function readKeyPage(
  view: ReadView,
  { request, consistency }: Scan,
  { now, undecidedUntil = 0 }: ReadTime,
  done: (page: KeyPage | undefined) => void
): void {
  // A session may have seen any key expire, on a replica whose clock is ahead.
  const dueBy = consistency === 'session' ? Infinity : Math.max(now, undecidedUntil)
  const dueEnd = dueBy === Infinity ? EXPIRY_SPAN.lt : expiryKey(dueBy + 1, NO_BYTES)
  const due = { ...EXPIRY_SPAN, lt: dueEnd }
  const [gte, lt] = dataSpan(request)
  const keys = { gte, lt, reverse: request.reverse, areKeysEnough: true, isHeadEnough: () => true }
  const pages = new Map<object, RangePage | undefined>()
  const read = (range: typeof due | typeof keys, limit: number): void =>
    view.range({ range, limit }, (page) => {
      if (pages.set(range, page).size === 2) join(pages.get(keys), pages.get(due))
    })
  const join = (rows: RangePage | undefined, expiries: RangePage | undefined): void => {
    if (rows === undefined || expiries === undefined || expiries.next) return done(undefined)
    const records = new Map<string, KeyRecord>()
    for (const { key, expiresAt } of expiries.entries.map(([row]) => readExpiryKey(row)))
      if (isWithin(key, request)) records.set(keyText(key), { ...LIVE, expiresAt })
    if (records.size === 0) done({ ...rows, recordOf: () => LIVE })
    // Weaker reads exchange the revisions of expired keys with their client.
    else if (consistency !== 'strong') done(undefined)
    else done({ ...rows, recordOf: (key) => records.get(keyText(key)) ?? LIVE })
  }
  read(due, DUE_KEYS_MAX)
  read(keys, request.entriesMax)
}
