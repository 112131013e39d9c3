import { concatBytes } from '../../base/protocol/bytes.ts'
import { errorOf, failure, invalid } from '../../base/protocol/errors.ts'
import type { Attributes } from '../../base/protocol/keys/attributes.ts'
import type { DataOperation } from '../../base/protocol/keys/operation.ts'
import {
  KEY_BYTES_MAX,
  TRANSACTION_BYTES_MAX,
  TRANSACTION_GROUPS_MAX,
  TTL_MS_MAX
} from '../../base/protocol/limits.ts'
import { nameOfKey } from '../../client/operations/transactions/transaction-steps.ts'
import { quote, REDIS_ADVICE } from './prefixes.ts'

/** The state that a key of the target must get. The key omits the prefix. */
export interface Update {
  readonly key: Uint8Array
  /** Undefined if the source's key is absent or leased. */
  readonly value?: Uint8Array | undefined
  readonly attributes?: Attributes | undefined
  /** In the source's cluster time. */
  readonly expiresAt?: number | undefined
}

interface WriteRules {
  readonly prefix: Uint8Array
  readonly keep: boolean
  /** The source's cluster time. TTLs are relative to it, because the target's clocks may differ. */
  readonly time: number
}

/** Steps and pieces have at most this size, unless they consist of one stamp or one key. */
const STEP = { updates: 1_024, bytes: 512 * 1024 }
/** Each key may be in a partition of its own, and so may the cursor. */
const ATOMIC_UPDATES_MAX = TRANSACTION_GROUPS_MAX - 1
const CURSOR_BYTES_MAX = 4 * 1024

const sizeOf = ({ key, value, attributes }: Update): number =>
  key.length + (value?.length ?? 0) + (attributes?.contentEncoding?.length ?? 0)

export const bytesOf = (updates: readonly Update[]): number =>
  updates.reduce((sum, update) => sum + sizeOf(update), 0)

export const fitsStep = (updates: readonly Update[]): boolean =>
  updates.length <= STEP.updates && bytesOf(updates) <= STEP.bytes

export function fitsTransaction(updates: readonly Update[], prefix: Uint8Array): boolean {
  const writes = [...updates, ...updates.filter(({ attributes }) => attributes?.isCounter)]
  const bytes = bytesOf(writes) + writes.length * prefix.length + CURSOR_BYTES_MAX
  return updates.length <= ATOMIC_UPDATES_MAX && bytes <= TRANSACTION_BYTES_MAX
}

export function* piecesOf<T extends Update>(updates: readonly T[]): Generator<readonly T[]> {
  let [start, bytes] = [0, 0]
  for (const [i, update] of updates.entries()) {
    bytes += sizeOf(update)
    if (i === start || (i - start < STEP.updates && bytes <= STEP.bytes)) continue
    yield updates.slice(start, i)
    start = i
    bytes = sizeOf(update)
  }
  if (start < updates.length) yield updates.slice(start)
}

/** Returns the last update of each key. With `keep`, that is its last put. */
export function fold(updates: readonly Update[], keep: boolean): readonly Update[] {
  const wanted = keep ? updates.filter(({ value }) => value !== undefined) : updates
  return [...new Map(wanted.map((update) => [nameOfKey(update.key), update])).values()]
}

/** Throws if the target cannot hold the key. */
export function writesOf(update: Update, { prefix, keep, time }: WriteRules): DataOperation[] {
  const { value, expiresAt, attributes: { isCounter, contentEncoding, pageSet } = {} } = update
  const key = concatBytes([prefix, update.key])
  const ttlMs = keep || expiresAt === undefined ? undefined : Math.ceil(expiresAt - time)
  if (value === undefined || (ttlMs !== undefined && ttlMs <= 0))
    return key.length > KEY_BYTES_MAX ? [] : [{ type: 'delete', key }]
  if (pageSet !== undefined) throw invalid(`${quote(key)} would be a Redis value; ${REDIS_ADVICE}`)
  if (key.length > KEY_BYTES_MAX) {
    const message =
      `the key that begins with ${quote(key.subarray(0, prefix.length + 32))} would have ` +
      `${key.length} bytes; the maximum is ${KEY_BYTES_MAX}. Copy to a shorter prefix`
    throw errorOf(failure('too_large', message))
  }
  const put: DataOperation = {
    type: 'put',
    key,
    value,
    ...(ttlMs !== undefined && { ttlMs: Math.min(ttlMs, TTL_MS_MAX) }),
    ...(contentEncoding !== undefined && { contentEncoding })
  }
  // Only an increment marks a value as a counter.
  return isCounter ? [put, { type: 'increment', key, by: 0 }] : [put]
}
