import { COUNTER } from '../protocol/attributes.ts'
import { equalBytes, utf8 } from '../protocol/bytes.ts'
import { type Failure, failure } from '../protocol/errors.ts'
import type { IdempotentRequest } from '../protocol/idempotency.ts'
import type { GroupId } from '../protocol/ids.ts'
import type { DataOperation } from '../protocol/key-operation.ts'
import { TRANSACTION_BYTES_MAX, TRANSACTION_OPERATIONS_MAX } from '../protocol/limits.ts'
import type { ReadRecord } from '../protocol/read.ts'
import type { KeyResult } from '../protocol/result.ts'
import type { Check, KeyCheck, TransactionRef } from '../protocol/transaction.ts'
import type { ObservedGroup } from '../routing/types.ts'
import type { KeyModes, LockMode } from './key-queues.ts'

/** One step of a transaction. Steps run in their order, later ones see earlier ones. */
export type TransactionStep =
  | {
      readonly type: 'put'
      readonly key: Uint8Array
      readonly value: Uint8Array
      readonly ttlMs?: number
      readonly contentEncoding?: string
    }
  | { readonly type: 'delete'; readonly key: Uint8Array }
  | { readonly type: 'increment'; readonly key: Uint8Array; readonly by: number }
  | { readonly type: 'get'; readonly key: Uint8Array }

export type Condition = Check & {
  /** Of a `value`: whether other stored bytes are the same value. Absent: they never are. */
  readonly accepts?: (record: ReadRecord) => boolean
}

/** If all conditions hold `steps` run, else `otherwise`; all of it at one moment. */
export interface TransactionRequest {
  readonly if: readonly Condition[]
  readonly steps: readonly TransactionStep[]
  readonly otherwise: readonly TransactionStep[]
  /** All requests that bear the same are one, which happens once. */
  readonly idempotency?: IdempotentRequest
}

/** Of a `get`: what stood there after the steps before it. Undefined: nothing. */
export interface GetResult {
  readonly type: 'got'
  readonly record: ReadRecord | undefined
}

export type StepResult = KeyResult | GetResult

export type TransactionOutcome =
  | {
      readonly ok: true
      /** Of the attempt that counts; undefined: it wrote nothing and left no record. */
      readonly id: TransactionRef | undefined
      /** Whether the conditions held, and `steps` were run. */
      readonly committed: boolean
      /** Indexes of the conditions that did not hold. */
      readonly failed: readonly number[]
      /** Of the steps that were run, in their order. */
      readonly results: readonly StepResult[]
      readonly groups: readonly ObservedGroup[]
    }
  | {
      readonly ok: false
      readonly failure: Failure
      /** With an unknown outcome it names the attempt that may have been committed. */
      readonly id: TransactionRef | undefined
      /** Of those whose keys refused it: its caller has seen them. */
      readonly groups?: readonly ObservedGroup[]
    }

/** What a reader found, by name of the key; see nameOfKey. */
export type ReadSet = ReadonlyMap<string, ReadKey>

/**
 * Equal for equal bytes: one character a byte, made in one step. Text that grows byte by byte takes
 * a hundred times as long, and as many bytes as a tree.
 */
export function nameOfKey(key: Uint8Array): string {
  // As many arguments as a key has bytes at most. It takes whatever has numbers and a length.
  return String.fromCharCode.apply(null, key as unknown as number[])
}

/** Each key once, where it stands first. */
export function distinct(keys: readonly Uint8Array[]): readonly Uint8Array[] {
  const byName = new Map<string, Uint8Array>()
  for (const key of keys) {
    const name = nameOfKey(key)
    if (!byName.has(name)) byName.set(name, key)
  }
  return [...byName.values()]
}

/** For those who only read them. */
export function sharedModes(keys: readonly Uint8Array[]): KeyModes {
  return new Map(keys.map((key) => [nameOfKey(key), 'shared']))
}

/** For those who write some of what they depend on. */
export function keyModesOf(keys: readonly Uint8Array[], written: readonly Uint8Array[]): KeyModes {
  const modes = new Map<string, LockMode>(sharedModes(keys))
  for (const key of written) modes.set(nameOfKey(key), 'sole')
  return modes
}

export function writesOf(steps: readonly TransactionStep[]): readonly DataOperation[] {
  return steps.filter((step) => step.type !== 'get')
}

/** The keys of those gets that no earlier step writes: what they show stands in the store. */
export function readsOf(steps: readonly TransactionStep[]): readonly Uint8Array[] {
  const written = new Set<string>()
  const keys: Uint8Array[] = []
  for (const { type, key } of steps) {
    const name = nameOfKey(key)
    if (type !== 'get') written.add(name)
    else if (!written.has(name)) keys.push(key)
  }
  return keys
}

/** Of each step, from those of the writes and what was found before them. */
export function resultsOfSteps(
  steps: readonly TransactionStep[],
  writeResults: readonly KeyResult[],
  reads: ReadonlyMap<string, Pick<ReadKey, 'record'>>
): readonly StepResult[] {
  const own = new Map<string, ReadRecord | undefined>()
  let next = 0
  return steps.map((step) => {
    const name = nameOfKey(step.key)
    if (step.type === 'get') {
      const record = own.has(name) ? own.get(name) : reads.get(name)?.record
      return { type: 'got', record }
    }
    const result = writeResults[next++] as KeyResult
    own.set(name, recordAfter(step, result))
    return result
  })
}

/** The key after a step that was carried out. */
function recordAfter(step: TransactionStep, result: KeyResult): ReadRecord | undefined {
  if (step.type === 'put' && result.type === 'written') {
    const expiry = step.ttlMs === undefined ? {} : { expiresInMs: step.ttlMs }
    const { contentEncoding } = step
    const more = contentEncoding === undefined ? {} : { attributes: { contentEncoding } }
    return { value: step.value, revision: result.revision, ...expiry, ...more }
  }
  if (result.type !== 'counted') return undefined
  const { value, revision, expiresInMs } = result
  const expiry = expiresInMs === undefined ? {} : { expiresInMs }
  return { value: utf8(String(value)), revision, ...expiry, attributes: COUNTER }
}

export function holds(
  check: KeyCheck & Pick<Condition, 'accepts'>,
  record: ReadRecord | undefined
): boolean {
  switch (check.type) {
    case 'revision':
      return (record?.revision ?? 0) === check.revision
    case 'exists':
      return (record !== undefined) === check.exists
    default:
      if (record === undefined) return false
      return equalBytes(record.value, check.value) || check.accepts?.(record) === true
  }
}

/** That each key still has the revision it was found at. */
export function revisionChecks(keys: readonly Uint8Array[], reads: ReadSet): readonly KeyCheck[] {
  return distinct(keys).map((key) => {
    const revision = reads.get(nameOfKey(key))?.record?.revision ?? 0
    return { type: 'revision', key, revision }
  })
}

/** Why a transaction is refused before anything is sent, if it is. */
export function checkRequestSize(request: TransactionRequest): Failure | undefined {
  const { if: conditions, steps, otherwise } = request
  const count = Math.max(steps.length, otherwise.length)
  if (Math.max(count, conditions.length) > TRANSACTION_OPERATIONS_MAX) {
    const what = `${count} operations and ${conditions.length} conditions`
    const most = `${TRANSACTION_OPERATIONS_MAX} of each may be in one transaction`
    return failure('too_large', `${what}; ${most}`)
  }
  let bytes = 0
  for (const check of conditions) {
    bytes += check.key.length + (check.type === 'value' ? check.value.length : 0)
  }
  for (const step of [...steps, ...otherwise]) {
    bytes += step.key.length + (step.type === 'put' ? step.value.length : 0)
  }
  if (bytes <= TRANSACTION_BYTES_MAX) return undefined
  const message = `keys and values of ${bytes} bytes; ${TRANSACTION_BYTES_MAX} may be`
  return failure('too_large', `${message} in one transaction`)
}

/**
 * Why there would be too much to show, if there is: one value may be asked for a thousand times.
 * Requires: `found` has what `readsOf(steps)` names.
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
    else own.set(name, step.type === 'put' ? step.value.length : 0)
  }
  if (bytes <= TRANSACTION_BYTES_MAX) return undefined
  const message = `${bytes} bytes of values to show; ${TRANSACTION_BYTES_MAX} may be`
  return failure('too_large', `${message} in one transaction`)
}

/** What a read showed of a key. */
export interface ReadKey {
  readonly key: Uint8Array
  readonly record: ReadRecord | undefined
  readonly group: GroupId
  readonly applied: number
  readonly absentSince?: number
}
