import type { Cancel } from '../../base/platform/clock.ts'
import { runInterruptible } from '../../base/platform/coroutine.ts'
import type { KeyResult } from '../../base/protocol/commands/result.ts'
import {
  asPlainWrite,
  type FencedChange,
  type FencedOutcome,
  fencedOutcome,
  fencedTransaction
} from '../../client/operations/transactions/fenced-write.ts'
import type { Backend, OperationOptions } from '../backend/backend.ts'
import {
  type IdempotencyKey,
  idempotentRequestOf,
  transactIdempotent,
  withInnerKey
} from './idempotency.ts'
import { type Change, runChange } from './stored-responses.ts'

/**
 * Runs a fenced write under an idempotency key. A touch also stores its response with `runChange`,
 * because that is where released nodes look for it on a retry.
 */
export function writeFencedOnce(
  backend: Backend,
  { idempotencyKey, ...change }: FencedChange & { readonly idempotencyKey: IdempotencyKey },
  options: OperationOptions,
  done: (outcome: FencedOutcome) => void
): Cancel {
  const { fence, operation } = change
  const transaction = fencedTransaction(change)
  const request = { transaction, idempotencyKey }
  if (operation.type !== 'touch' || fence === undefined)
    return transactIdempotent(backend, request, options, (outcome) =>
      done(fencedOutcome(change, outcome))
    )
  const { type, key, ifRevision, ttlMs } = operation
  // The order of the fields is part of the stored digest.
  const lock = Buffer.from(fence.key).toString('base64')
  const parameters = { type, ifRevision, ttlMs, lock, token: fence.token }
  const idempotency = idempotentRequestOf({ idempotencyKey, endpoint: 'touch' }, key, parameters)
  const inner = { ...request, idempotencyKey: withInnerKey(idempotencyKey) }
  const run: Change['run'] = (finish) =>
    transactIdempotent(backend, inner, options, (committed) => {
      const outcome = asPlainWrite(change, committed)
      finish(outcome.ok ? { ...outcome, body: outcome.result } : outcome)
    })
  return runInterruptible(runChange(backend, { idempotency, run }, options), (outcome) => {
    // `body` always comes from `run` above, even when a retry gets the stored response.
    done(outcome.ok ? { ...outcome, result: outcome.body as KeyResult } : outcome)
  })
}
