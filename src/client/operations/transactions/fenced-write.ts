import type { Cancel } from '../../../base/platform/clock.ts'
import type { KeyResult } from '../../../base/protocol/commands/result.ts'
import type { Check, LockCheck } from '../../../base/protocol/commit/transaction.ts'
import { type Failure, failureAt } from '../../../base/protocol/errors.ts'
import type { DataOperation } from '../../../base/protocol/keys/operation.ts'
import type { ObservedGroup, RequestOptions } from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import { runTransaction } from './transaction.ts'
import type { TransactionOutcome, TransactionRequest } from './transaction-steps.ts'

/** A write to one key that needs the checks of a transaction. */
export interface FencedChange {
  /** The lock that must be held. A put with `keepTtl` needs none; see `checksOfKeptTtls`. */
  readonly fence: LockCheck | undefined
  readonly operation: DataOperation
  /** Makes `fenced` report the key's revision, which has to be read for that. */
  readonly readsRevision?: boolean
}

export type FencedOutcome =
  | { readonly ok: true; readonly result: KeyResult; readonly groups: readonly ObservedGroup[] }
  | { readonly ok: false; readonly failure: Failure; readonly groups?: readonly ObservedGroup[] }

/** The failures of a transaction that a plain write reports as its result. */
const RESULTS: Partial<Record<Failure['code'], KeyResult>> = {
  not_found: { type: 'absent' },
  not_a_number: { type: 'not-a-number' }
}

/**
 * Checks the lock and writes atomically: in one log entry if lock and key share a partition,
 * otherwise by two-phase commit. `done` may be called synchronously.
 */
export function writeFenced(
  context: CallContext,
  change: FencedChange,
  options: RequestOptions,
  done: (outcome: FencedOutcome) => void
): Cancel {
  const request = fencedTransaction(change)
  return runTransaction(context, request, options, (outcome) => done(asPlainWrite(change, outcome)))
}

/** Like `fencedOutcome`, but with the results that a write without a fence would have. */
export function asPlainWrite(change: FencedChange, outcome: TransactionOutcome): FencedOutcome {
  const result = outcome.ok ? undefined : RESULTS[outcome.failure.code]
  return result
    ? { ok: true, result, groups: outcome.groups ?? [] }
    : fencedOutcome(change, outcome)
}

/**
 * If a condition fails, the transaction reads the key's revision for the error. Do not change its
 * form: its digest is stored with idempotency keys.
 */
export function fencedTransaction(change: FencedChange): TransactionRequest {
  const { fence, operation, readsRevision } = change
  const { ifRevision, ...step } = operation
  const { key } = operation
  const condition: Check[] =
    ifRevision === undefined ? [] : [{ type: 'revision', key, revision: ifRevision }]
  const otherwise = readsRevision || condition.length > 0 ? [{ type: 'get', key } as const] : []
  const checks = fence === undefined ? condition : [fence, ...condition]
  return { if: checks, steps: [step], otherwise, isFencedWrite: true }
}

/** Converts the outcome of a `fencedTransaction`. `fenced` takes precedence over `conflict`. */
export function fencedOutcome({ fence }: FencedChange, outcome: TransactionOutcome): FencedOutcome {
  if (!outcome.ok) return { ok: false, failure: outcome.failure }
  const {
    failed,
    groups,
    results: [result]
  } = outcome
  const fenced = () => failureAt(fence?.key, 'fenced')
  if (result === undefined) return { ok: false, failure: fenced(), groups }
  if (result.type !== 'got') return { ok: true, result, groups }
  const revision = result.record?.revision ?? 0
  // Condition 0 checks that the lock is still held.
  if (fence && failed.includes(0)) return { ok: false, failure: { ...fenced(), revision }, groups }
  return { ok: true, result: { type: 'conflict', revision }, groups }
}
