import { unreachable } from '../../../base/platform/assert.ts'
import { utf8 } from '../../../base/protocol/bytes.ts'
import type { IdempotentRequest } from '../../../base/protocol/commands/idempotency.ts'
import type { KeyResult } from '../../../base/protocol/commands/result.ts'
import type { Check, KeyCheck, TransactionRef } from '../../../base/protocol/commit/transaction.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { COUNTER } from '../../../base/protocol/keys/attributes.ts'
import { isSatisfied } from '../../../base/protocol/keys/checks.ts'
import {
  type DataOperation,
  keepsTtl,
  valueBytesOf
} from '../../../base/protocol/keys/operation.ts'
import {
  TRANSACTION_BYTES_MAX,
  TRANSACTION_OPERATIONS_MAX,
  VALUE_BYTES_MAX
} from '../../../base/protocol/limits.ts'
import type { ReadRecord } from '../../../base/protocol/reads/read.ts'
import type { ObservedGroup } from '../../routing/calls/types.ts'
import type { AccessMode, KeyModes } from '../order/key-table.ts'
import type { Origin } from './log-reads.ts'

/**
 * Steps run in order, and each sees the writes of the earlier ones. They have no `ifRevision`, and
 * no `get` follows a touch.
 */
export type TransactionStep = DataOperation | { readonly type: 'get'; readonly key: Uint8Array }

export type Condition = Check & {
  /**
   * Decides a `value` condition if the stored bytes are not the expected ones. Nodes compare only
   * bytes, so a commit then checks that the record is unchanged.
   */
  readonly isSameValue?: (record: ReadRecord, expected: Uint8Array) => boolean
}

export type KeyCondition = Condition & KeyCheck

/** Atomically runs `steps` if all conditions hold, and `otherwise` if not. */
export interface TransactionRequest {
  readonly if: readonly Condition[]
  readonly steps: readonly TransactionStep[]
  readonly otherwise: readonly TransactionStep[]
  /** Requests with the same idempotency key are applied at most once. */
  readonly idempotency?: IdempotentRequest
  /**
   * Set for a `FencedChange`, which must behave like a plain write: it does not
   * queue behind other transactions, and it reports a failed condition even if the key keeps
   * changing.
   */
  readonly isFencedWrite?: boolean
  /** See `TransactionOptions`. Not for a request with an idempotency key. */
  readonly allowsLowDisk?: boolean | undefined
}

export interface GetResult {
  readonly type: 'got'
  readonly record: ReadRecord | undefined
}

export type StepResult = KeyResult | GetResult

export type TransactionOutcome =
  | {
      readonly ok: true
      /** The id of the committed attempt. May be undefined if the transaction wrote nothing. */
      readonly id: TransactionRef | undefined
      /** Whether the conditions held, and `steps` were run. */
      readonly committed: boolean
      /** Indexes of the conditions that did not hold. */
      readonly failed: readonly number[]
      /** One result per executed step. */
      readonly results: readonly StepResult[]
      readonly groups: readonly ObservedGroup[]
    }
  | {
      readonly ok: false
      readonly failure: Failure
      /** If the outcome is unknown: the attempt that may have been committed. */
      readonly id: TransactionRef | undefined
      /** The applied indexes of the groups that rejected a write, for later session reads. */
      readonly groups?: readonly ObservedGroup[]
    }

/** Indexed by `nameOfKey`. */
export type ReadSet = ReadonlyMap<string, ReadKey>

export interface ReadKey {
  readonly key: Uint8Array
  readonly record: ReadRecord | undefined
  readonly group: GroupId
  readonly applied: number
  readonly absentSince?: number | undefined
  readonly origin?: Origin | undefined
}

/**
 * A string with one character per byte, for use as a map key. It is built in one call, because
 * appending byte by byte is a hundred times slower.
 */
export function nameOfKey(key: Uint8Array): string {
  // `apply` accepts any array-like, and keys are far shorter than the argument limit.
  return String.fromCharCode.apply(null, key as unknown as number[])
}

export function distinct(keys: readonly Uint8Array[]): readonly Uint8Array[] {
  const byName = new Map<string, Uint8Array>()
  for (const key of keys) {
    const name = nameOfKey(key)
    if (!byName.has(name)) byName.set(name, key)
  }
  return [...byName.values()]
}

export function sharedModes(keys: readonly Uint8Array[]): KeyModes {
  return new Map(keys.map((key) => [nameOfKey(key), 'shared']))
}

export function keyModesOf(keys: readonly Uint8Array[], written: readonly Uint8Array[]): KeyModes {
  const modes = new Map<string, AccessMode>(sharedModes(keys))
  for (const key of written) modes.set(nameOfKey(key), 'exclusive')
  return modes
}

export function writesOf(steps: readonly TransactionStep[]): readonly DataOperation[] {
  return steps.filter((step) => step.type !== 'get')
}

/** Returns the keys of the `get` steps, except where earlier steps determine the whole record. */
export function readsOf(steps: readonly TransactionStep[]): readonly Uint8Array[] {
  const written = new Set<string>()
  const keys: Uint8Array[] = []
  for (const step of steps) {
    if (keepsTtl(step)) continue
    const name = nameOfKey(step.key)
    if (step.type !== 'get') written.add(name)
    else if (!written.has(name)) keys.push(step.key)
  }
  return keys
}

export function resultsOfSteps(
  steps: readonly TransactionStep[],
  writeResults: readonly KeyResult[],
  reads: ReadonlyMap<string, Pick<ReadKey, 'record'>>
): readonly StepResult[] {
  const own = new Map<string, ReadRecord | undefined>()
  let next = 0
  return steps.map((step) => {
    const name = nameOfKey(step.key)
    const record = own.has(name) ? own.get(name) : reads.get(name)?.record
    if (step.type === 'get') return { type: 'got', record }
    const result = writeResults[next++] as KeyResult
    own.set(name, recordAfter(step, result, record))
    return result
  })
}

/** The record that a later `get` of the same transaction returns. */
function recordAfter(
  step: DataOperation,
  result: KeyResult,
  before: ReadRecord | undefined
): ReadRecord | undefined {
  switch (step.type) {
    case 'put': {
      if (result.type !== 'written') return undefined
      const expiresInMs = step.keepTtl ? before?.expiresInMs : step.ttlMs
      const expiry = expiresInMs === undefined ? {} : { expiresInMs }
      const { contentEncoding } = step
      const more = contentEncoding === undefined ? {} : { attributes: { contentEncoding } }
      return { value: step.value, revision: result.revision, ...expiry, ...more }
    }
    case 'increment': {
      if (result.type !== 'counted') return undefined
      const { value, revision, expiresInMs } = result
      const expiry = expiresInMs === undefined ? {} : { expiresInMs }
      return { value: utf8(String(value)), revision, ...expiry, attributes: COUNTER }
    }
    case 'delete':
    case 'touch':
      return undefined
    default:
      return unreachable(step)
  }
}

export function holds(check: KeyCondition, record: ReadRecord | undefined): boolean {
  if (isSatisfied(check, record)) return true
  if (check.type !== 'value' || record === undefined) return false
  return check.isSameValue?.(record, check.value) === true
}

export function revisionChecks(reads: Iterable<ReadKey>): readonly KeyCheck[] {
  return Array.from(reads, ({ key, record }) => ({
    type: 'revision',
    key,
    revision: record?.revision ?? 0
  }))
}

export function checkRequestSize(request: TransactionRequest, otherBytes = 0): Failure | undefined {
  const { if: conditions, steps, otherwise } = request
  const count = Math.max(steps.length, otherwise.length)
  if (Math.max(count, conditions.length) > TRANSACTION_OPERATIONS_MAX) {
    const size = `the transaction has ${count} operations and ${conditions.length} conditions`
    const limit = `the maximum is ${TRANSACTION_OPERATIONS_MAX} of each. Split the transaction`
    return failure('too_large', `${size}; ${limit}`)
  }
  let bytes = otherBytes
  for (const check of conditions) {
    bytes += check.key.length + (check.type === 'value' ? check.value.length : 0)
  }
  let touches = 0
  for (const step of [...steps, ...otherwise]) {
    bytes += step.key.length + (step.type === 'get' ? 0 : valueBytesOf(step))
    if (step.type === 'touch') touches++
  }
  // A touch writes a stored value again, whose size the client does not know.
  bytes += touches * VALUE_BYTES_MAX
  if (bytes <= TRANSACTION_BYTES_MAX) return undefined
  const note = touches === 0 ? '' : `, counting 1 MiB for each of its ${touches} touches`
  const message = `the transaction has ${bytes} bytes of keys and values${note}`
  return failure('too_large', `${message}; the maximum is ${TRANSACTION_BYTES_MAX}. Split it`)
}

/**
 * Checks the total size of the returned values; a key counts once for each `get` of it. `reads`
 * must contain all keys in `readsOf(steps)`.
 */
export function checkResultSize(
  steps: readonly TransactionStep[],
  reads: ReadSet
): Failure | undefined {
  const own = new Map<string, number>()
  let bytes = 0
  for (const step of steps) {
    const name = nameOfKey(step.key)
    if (step.type === 'get') bytes += own.get(name) ?? reads.get(name)?.record?.value.length ?? 0
    else own.set(name, valueBytesOf(step))
  }
  if (bytes <= TRANSACTION_BYTES_MAX) return undefined
  const message = `the transaction would return ${bytes} bytes of values`
  return failure(
    'too_large',
    `${message}; the maximum is ${TRANSACTION_BYTES_MAX}. Read fewer keys`
  )
}
