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
import type { HeldKey } from '../../state/two-phase-commit/intents.ts'
import type { KeyList } from '../../storage/cache/key-list.ts'
import type { RangePage } from '../../storage/cache/range-read.ts'
import type { ReadView } from '../partition/read-view.ts'
import type { Scan } from './merged-scan.ts'
import type { ReadTime } from './visibility.ts'

/** With more expired keys in the partition, the records are read. */
const DUE_KEYS = { countMax: 256, bytesMax: 64 * 1024 }
const LIVE: KeyRecord = { value: NO_BYTES, revision: 0, created: 0 }

/** Rows without their records, which take several times as long to read as the keys. */
export interface KeyPage extends RangePage {
  /** Stands in for the record. It has an expiry time only if that decides about the key. */
  recordOf(key: Uint8Array): KeyRecord
  /** Replaces the entries of a count, if no expiry or transaction decides about one of them. */
  readonly omitted?: number
}

/** Whether a key is hidden only if it has expired, which the expiry index tells. */
export function mayReadKeyPage({ request, replica: { state }, onPage }: Scan): boolean {
  const isPlain = state.quarantine === undefined && state.databases.flushed.isEmpty
  return request.areKeysEnough === true && isPlain && !request.reverse && onPage === undefined
}

/** Reads the keys and the expiry index at one moment. Without a page, the records are needed. */
export function readKeyPage(
  view: ReadView,
  { request, consistency }: Scan,
  { now, undecidedUntil = 0, heldKeys }: ReadTime & { heldKeys: ReadonlyMap<string, HeldKey> },
  done: (page: KeyPage | undefined) => void
): void {
  // A session may have seen any key expire, on a replica whose clock is ahead.
  const dueBy = consistency === 'session' ? Infinity : Math.max(now, undecidedUntil)
  const dueEnd = dueBy === Infinity ? EXPIRY_SPAN.lt : expiryKey(dueBy + 1, NO_BYTES)
  const [gte, lt] = dataSpan(request)
  const hasIntents = heldKeys.values().some(({ intent }) => intent !== undefined)
  const isCountEnough = request.isCountEnough === true && !hasIntents
  const parts: { list?: KeyList | undefined; due?: KeyList | undefined } = {}
  const join = (part: typeof parts): void => {
    const { list, due } = Object.assign(parts, part)
    if (!('list' in parts && 'due' in parts)) return
    if (list === undefined || due === undefined || due.next) return done(undefined)
    const records = new Map<string, KeyRecord>()
    for (const { key, expiresAt } of due.keys().map(readExpiryKey))
      if (isWithin(key, request)) records.set(keyText(key), { ...LIVE, expiresAt })
    if (records.size === 0) done({ ...rowsOf(list, isCountEnough), recordOf: () => LIVE })
    // Weaker reads exchange the revisions of expired keys with their client.
    else if (consistency !== 'strong') done(undefined)
    else done({ ...rowsOf(list, false), recordOf: (key) => records.get(keyText(key)) ?? LIVE })
  }
  view.listKeys({ ...EXPIRY_SPAN, lt: dueEnd, ...DUE_KEYS }, (due) => join({ due }))
  const { entriesMax: countMax, bytesMax } = request
  view.listKeys({ gte, lt, countMax, bytesMax }, (list) => join({ list }))
}

function rowsOf({ count, keys, next }: KeyList, isCountEnough: boolean): Omit<KeyPage, 'recordOf'> {
  if (isCountEnough) return { entries: [], omitted: count, next }
  return { entries: keys().map((key) => [key, NO_BYTES]), next }
}
