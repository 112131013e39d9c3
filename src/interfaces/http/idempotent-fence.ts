import type { Cancel } from '../../base/platform/clock.ts'
import { realClock } from '../../base/platform/system.ts'
import type { KeyResult } from '../../base/protocol/result.ts'
import {
  type FencedChange,
  type FencedOutcome,
  fencedOutcome,
  fencedTransaction
} from '../../client/operations/transactions/fenced-write.ts'
import type { Backend, OperationOptions } from '../backend/backend.ts'
import {
  digestOfTransaction,
  type IdempotencyKey,
  idempotentRequestOf,
  transactIdempotent
} from './idempotency.ts'
import { type Change, runChange } from './stored-responses.ts'

/**
 * Runs a fenced write under an idempotency key. A touch stores its response with `runChange`, which
 * may harmlessly run it twice, because that is where released nodes look for it on a retry.
 */
export function writeFencedOnce(
  backend: Backend,
  { idempotencyKey, ...change }: FencedChange & { readonly idempotencyKey: IdempotencyKey },
  options: OperationOptions,
  done: (outcome: FencedOutcome) => void
): Cancel {
  const { fence, operation } = change
  if (operation.type !== 'touch') {
    const transaction = fencedTransaction(change)
    const request = { transaction, idempotencyKey, digest: digestOfTransaction(transaction) }
    return transactIdempotent(backend, request, options, (outcome) => done(fencedOutcome(outcome)))
  }
  const { type, key, ifRevision, ttlMs } = operation
  // The order of the fields is part of the stored digest.
  const lock = Buffer.from(fence.key).toString('base64')
  const parameters = { type, ifRevision, ttlMs, lock, token: fence.token }
  const idempotency = idempotentRequestOf(idempotencyKey, 'touch', key, parameters)
  const run: Change['run'] = (finish) =>
    backend.writeFenced(change, options, (outcome) => {
      finish(outcome.ok ? { ...outcome, body: outcome.result } : outcome)
    })
  return runChange({ backend, clock: realClock }, { idempotency, run }, options, (outcome) => {
    // The cast is safe: `body` always comes from `run` above, even when a retry gets the stored
    // response.
    done(outcome.ok ? { ...outcome, result: outcome.body as KeyResult } : outcome)
  })
}
