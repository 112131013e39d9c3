import type { Coroutine } from '../../base/platform/coroutine.ts'
import type { StateWrite } from '../../base/platform/state-store.ts'
import { Malformed } from '../../base/protocol/bytes.ts'
import { decodeRecord } from '../../base/protocol/keys/record.ts'
import { keyAfter } from '../../base/protocol/reads/scan.ts'
import { sectionOfKey } from '../../base/protocol/redis/databases.ts'
import type { PageSet } from '../../base/protocol/redis/pages.ts'
import { visitIndexes } from '../integrity/repair/key-indexes.ts'
import { flushedMeta } from '../integrity/repair/meta-rules.ts'
import { surveyRows } from '../integrity/repair/row-comparison.ts'
import { hashOfRow } from '../integrity/repair/row-hashes.ts'
import { INITIAL_POSITION } from '../replication/stored-states.ts'
import { emptyBlock } from '../state/history/rows.ts'
import { ExpiryIndex } from '../state/keys/expiry-index.ts'
import { LeaseIndex } from '../state/keys/lease-index.ts'
import { withoutCounts } from '../state/redis/databases.ts'
import { Pages, pageSetOfRow } from '../state/redis/pages.ts'
import { MultisetHash } from '../state/rows/multiset-hash.ts'
import {
  CHUNK_PREFIX,
  DATA_PREFIX,
  dataKey,
  IDEMPOTENCY_PREFIX,
  IDEMPOTENCY_QUEUE_KEY,
  isBlockKey,
  isHistoryKey,
  isMetaKey,
  keyText,
  META_KEY,
  numberInKey,
  PAGE_PREFIX,
  SESSION_PREFIX,
  TRANSACTION_PREFIX,
  userKeyOf
} from '../state/rows/row-keys.ts'
import type { Table } from '../state/rows/rows.ts'
import { IntegrityCheck, QueueCheck } from '../state/saved-state/integrity-check.ts'
import { encodeMeta, type Meta } from '../state/saved-state/meta.ts'
import type { FlushedRow, FlushedRows } from '../storage/cache/flushed-rows.ts'

/** What a partition has lost, although its other keys are kept. */
export interface DroppedKeys {
  /** As the damaged records name them. */
  readonly keys: readonly Uint8Array[]
  /**
   * Whether the hash of the partition proves all other rows. Otherwise further keys may be missing,
   * and the loss of a row may have uncovered an older value or a deleted key.
   */
  readonly isComplete: boolean
}

/**
 * Deletes the damaged rows of a partition that no disk can repair, and makes its indexes and its
 * meta row match the rest. Returns undefined if nothing is stored. The result must still be
 * verified.
 */
export function* dropDamagedRows(rows: FlushedRows): Coroutine<DroppedKeys | undefined> {
  if (!rows.isCurrent) return undefined
  const meta = flushedMeta(rows) ?? (yield* substituteMeta(rows))
  const { isAccountedFor: isComplete } = yield* surveyRows(rows)
  const keys: Uint8Array[] = []
  const brokenSets = new Set<PageSet>()
  const queue = new QueueCheck()
  yield* rewriteRows(rows, (row) => {
    const { key } = row
    // A history that may lack a block could not be trimmed. A recovery drops it anyway.
    if (isHistoryKey(key) && !isComplete) return deletion(key)
    // A large write that may lack a chunk is not completed.
    if (key[0] === CHUNK_PREFIX[0] && !isComplete) return deletion(key)
    if (isValid(row)) return isIdempotencyRow(key) ? void queue.add(key, row.value) : undefined
    if (key[0] === DATA_PREFIX[0]) keys.push(userKeyOf(key).slice())
    if (key[0] === PAGE_PREFIX[0]) brokenSets.add(pageSetOfRow(key))
    return { key, value: isBlockKey(key) ? emptyBlock(numberInKey(key)) : undefined }
  })
  if (!isConsistent(queue))
    yield* rewriteRows(rows, ({ key }) => (isIdempotencyRow(key) ? deletion(key) : undefined))
  yield* rewriteRows(rows, ({ key, value }) => {
    const pageSet = key[0] === DATA_PREFIX[0] && decodeRecord(value).attributes?.pageSet
    if (!pageSet || !brokenSets.has(pageSet)) return undefined
    keys.push(userKeyOf(key).slice())
    return deletion(key)
  })
  yield* dropStaleIndexRows(rows)
  const mayMiscount = !isComplete || keys.some((key) => sectionOfKey(key) !== undefined)
  const databases = mayMiscount ? withoutCounts(meta.databases, meta.counter) : meta.databases
  const kept = { ...meta, databases, chunks: isComplete ? meta.chunks : undefined }
  yield* storeMeta(rows, kept)
  if (!isComplete && !(yield* surveyRows(rows)).isIntact) {
    // A transaction that has lost a row, or its session, cannot be mended.
    yield* rewriteRows(rows, ({ key }) =>
      key[0] === TRANSACTION_PREFIX[0] ? deletion(key) : undefined
    )
    yield* storeMeta(rows, kept)
  }
  return { keys, isComplete }
}

function* storeMeta(rows: FlushedRows, meta: Meta): Coroutine {
  yield* rows.write([{ key: META_KEY, value: encodeMeta({ ...meta, ...(yield* sumsOf(rows)) }) }])
}

/** Describes a partition that has lost its meta row as a guest of no log. */
function* substituteMeta(rows: FlushedRows): Coroutine<Meta> {
  let counter = 0
  yield* rewriteRows(rows, (row) => {
    if (row.key[0] === DATA_PREFIX[0] && isValid(row))
      counter = Math.max(counter, decodeRecord(row.value).revision)
    return undefined
  })
  const position = { ...INITIAL_POSITION, counter, time: 0, minKnownApplied: 0 }
  const configuration = { configurationIndex: 0, configuration: new Uint8Array(0) }
  return { ...position, ...configuration, ...(yield* sumsOf(rows)), role: 'guest' }
}

const deletion = (key: Uint8Array): StateWrite => ({ key, value: undefined })

const isValid = ({ key, value, condition }: FlushedRow): boolean =>
  condition !== 'unreadable' && new IntegrityCheck().addPage([[key, value]]) === undefined

const isIdempotencyRow = ([type]: Uint8Array): boolean =>
  type === IDEMPOTENCY_PREFIX[0] || type === IDEMPOTENCY_QUEUE_KEY[0]

function isConsistent(queue: QueueCheck): boolean {
  try {
    queue.finish()
    return true
  } catch (error) {
    if (error instanceof Malformed) return false
    throw error
  }
}

/** Visits all rows but the meta row, and stores the changes that `change` returns. */
function* rewriteRows(
  rows: FlushedRows,
  change: (row: FlushedRow) => StateWrite | undefined
): Coroutine {
  for (let page = yield* rows.page(new Uint8Array(0)); page.length > 0;) {
    yield* rows.write(page.flatMap((row) => (!isMetaKey(row.key) && change(row)) || []))
    page = yield* rows.page(keyAfter((page.at(-1) as FlushedRow).key))
  }
}

/** Removes the expiry times, leases and pages that no key record has any longer. */
function* dropStaleIndexRows(rows: FlushedRows): Coroutine {
  const writes = new Map<string, StateWrite>()
  const table: Table = {
    get: (key) => (writes.get(keyText(key)) ?? rows.get(key))?.value,
    set: (key, value) => writes.set(keyText(key), { key, value })
  }
  // The hash of the partition is computed afterwards.
  const parts = [table, new MultisetHash()] as const
  yield* visitIndexes(rows, (key, { expiresAt, lease, attributes }) => {
    const row = table.get(dataKey(key))
    const record = row && decodeRecord(row)
    const pageSet = attributes?.pageSet
    if (expiresAt !== record?.expiresAt) new ExpiryIndex(...parts).update(key, expiresAt, undefined)
    if (lease !== record?.lease) new LeaseIndex(...parts).update(key, lease, undefined)
    if (pageSet !== record?.attributes?.pageSet)
      new Pages(...parts).reassign(key, pageSet, undefined)
  })
  yield* rows.write([...writes.values()])
}

function* sumsOf(
  rows: FlushedRows
): Coroutine<Pick<Meta, 'keys' | 'sessions' | 'dataHash' | 'sessionHash'>> {
  const sums = {
    keys: 0,
    sessions: 0,
    dataHash: new MultisetHash(),
    sessionHash: new MultisetHash()
  }
  yield* rewriteRows(rows, ({ key, value }) => {
    const isSession = key[0] === SESSION_PREFIX[0]
    const sum = isSession ? 'sessionHash' : 'dataHash'
    sums[sum] = sums[sum].plus(hashOfRow(key, value))
    if (isSession) sums.sessions++
    if (key[0] === DATA_PREFIX[0]) sums.keys++
    return undefined
  })
  return sums
}
