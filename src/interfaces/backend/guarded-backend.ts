import type { Cancel } from '../../base/platform/clock.ts'
import { withEnd } from '../../base/protocol/commands/lock.ts'
import type { TransactionRef } from '../../base/protocol/commit/transaction.ts'
import type { Failed, Failure } from '../../base/protocol/errors.ts'
import { hex } from '../../base/protocol/ids.ts'
import type { LockOutcome } from '../../client/operations/locks/lock-renewal.ts'
import type { FencedOutcome } from '../../client/operations/transactions/fenced-write.ts'
import type { TransactionOutcome } from '../../client/operations/transactions/transaction-steps.ts'
import { type PollSender, sendOnce } from '../../client/operations/watches/watch-polls.ts'
import type {
  CallOf,
  CallOperation,
  CallOutcome,
  OnOutcome
} from '../../client/routing/calls/types.ts'
import { outcomeOfResult } from '../../core/auth/audit-log.ts'
import type { Caller } from '../../core/auth/caller.ts'
import type { Action } from '../../core/auth/permissions.ts'
import { isRateLimited } from '../../core/auth/rate-limits.ts'
import {
  acquireAction,
  actionOfCall,
  fencedAction,
  rangeAction,
  transactionAction
} from '../../core/auth/rules.ts'
import type { Backend, KeyAccess, OperationOptions, Source } from './backend.ts'

type Outcome = CallOutcome | TransactionOutcome | LockOutcome | FencedOutcome

/** Returns a backend that does only what `caller` may do. */
export function guardBackend(backend: Backend, caller: Caller): Backend {
  const run = runnerFor(caller)
  const { principal } = caller
  const guarded: Required<KeyAccess> = {
    caller,
    sockets: () => undefined,
    call: (call, options, done) => {
      if (releasesIdempotencyLock(call)) return backend.call(call, options, done)
      const action = caller.withKeys(actionOfCall(call))
      if (call.kind === 'write-batch' && (caller.rate !== undefined || caller.isAudited(action)))
        return skipBatch(call as CallOf<'write-batch'>, done as OnOutcome<'write-batch'>)
      const fields = fieldsSetFor(caller, call)
      const own = fields === undefined ? call : { ...call, ...fields }
      return run<Parameters<typeof done>[0]>(
        { action, request: call },
        options,
        (finish) => backend.call(own, { ...options, principal }, finish),
        done
      )
    },
    transact: (request, options, done) =>
      run<TransactionOutcome>(
        { action: transactionAction(request), request },
        options,
        (finish) => backend.transact(request, { ...options, principal }, finish),
        (outcome) => {
          const id = 'id' in outcome ? outcome.id : undefined
          done({ ...outcome, id: id && toggleMask(caller, id) })
        }
      ),
    lock: (spec, options, done) => {
      const own = spec.isInternal ? spec : { ...spec, endsAt: caller.locksEndAt }
      const start = (finish: typeof done) => backend.lock(own, { ...options, principal }, finish)
      return spec.isInternal
        ? start(done)
        : run({ action: acquireAction(spec), request: spec }, options, start, done)
    },
    writeFenced: (change, options, done) =>
      run<FencedOutcome>(
        { action: fencedAction(change), request: change },
        options,
        (finish) => backend.writeFenced(change, { ...options, principal }, finish),
        done
      ),
    ...watchMethodsOf(backend, caller)
  }
  return { ...backend, ...guarded }
}

/** The writes of the batch then come one by one, so that each is counted and audited. */
function skipBatch({ kind, group }: CallOf<'write-batch'>, done: OnOutcome<'write-batch'>): Cancel {
  done({ ok: true, kind, group, applied: 0, outcomes: [] })
  return () => {}
}

/** The fields of a call that depend on who makes it. */
function fieldsSetFor(caller: Caller, call: CallOperation): object | undefined {
  if (call.kind === 'outcome') return { of: toggleMask(caller, call.of) }
  if (call.kind !== 'mutate-lock') return undefined
  const endsAt = caller.locksEndAt
  return endsAt === undefined ? undefined : { operation: withEnd(call.operation, endsAt) }
}

function watchMethodsOf(backend: Backend, caller: Caller): Pick<Backend, 'watch' | 'changes'> {
  return {
    watch: (spec, onUpdate, trace = '') => {
      const watch = backend.watch(withRate(spec, caller), onUpdate)
      const action = rangeAction('watch', spec.span)
      return watch && guardWatch(watch, caller, { action, trace }, onUpdate)
    },
    changes: (spec, onUpdate, trace = '') => {
      const feed = backend.changes(withRate(spec, caller), onUpdate)
      const action = rangeAction('watch', spec.span)
      return feed && guardWatch(feed, caller, { action, trace }, onUpdate)
    }
  }
}

/** Names the caller in polls that may read the history. The others are shared between callers. */
function withRate<Spec extends { sendPoll?: PollSender; from?: unknown; since?: unknown }>(
  spec: Spec,
  caller: Caller
): Spec {
  const { sendPoll: inner = sendOnce } = spec
  const sendPoll: PollSender = (poll, send, done) => {
    const isCounted = (poll.history || spec.from || spec.since) && caller.rate !== undefined
    return inner(isCounted ? { ...poll, principal: caller.principal } : poll, send, done)
  }
  return { ...spec, sendPoll }
}

/**
 * Returns a function that authorizes, runs and audits an operation. The operation is cancelled if
 * the caller loses the permission. It counts towards the caller's rate, but only listeners refuse,
 * so that a scan or upload does not fail halfway.
 */
function runnerFor(caller: Caller) {
  return <O extends Outcome>(
    { action, request }: { readonly action: Action; readonly request: object },
    { trace }: OperationOptions,
    start: (finish: (outcome: O) => void) => Cancel,
    done: (outcome: O | Failed) => void
  ): Cancel => {
    let refusal = caller.declines(action) ?? caller.authorize(action, trace)
    if (refusal !== undefined) {
      done({ ok: false, failure: refusal })
      return () => {}
    }
    const onRevoked = (revoked: Failure): void => {
      refusal = revoked
      cancel()
    }
    const isLimited = caller.rate !== undefined && isRateLimited(action)
    if (isLimited) caller.charge(1, bytesIn(request), action)
    const stopChecking = caller.onRevoked(action, onRevoked, trace)
    const cancel = start((outcome) => {
      stopChecking()
      if (isLimited) caller.charge(0, bytesIn(outcome), action)
      // Report the revoked permission only if the call was not applied, because a refusal tells the
      // caller that nothing was written.
      if (refusal !== undefined && !outcome.ok && outcome.failure.outcome === 'not_applied') {
        done({ ok: false, failure: refusal })
        return
      }
      if (caller.isAudited(action)) caller.record(action, auditOutcomeOf(outcome), trace)
      done(outcome)
    })
    return cancel
  }
}

/** The size of all keys and values in a request or an outcome. */
function bytesIn(value: unknown): number {
  if (typeof value !== 'object' || value === null) return 0
  if (ArrayBuffer.isView(value)) return value.byteLength
  return Object.values(value).reduce<number>((sum, field) => sum + bytesIn(field), 0)
}

function auditOutcomeOf(outcome: Outcome): string {
  if (!outcome.ok) return outcome.failure.code
  if ('committed' in outcome && !outcome.committed) return 'conflict'
  return 'result' in outcome ? outcomeOfResult(outcome.result) : 'ok'
}

function guardWatch<Item>(
  watch: Source<Item> & { readonly bufferedBytes?: number },
  caller: Caller,
  { action, trace }: { readonly action: Action; readonly trace: string },
  onUpdate: () => void
): Required<typeof watch> {
  let refusal: Failure | undefined
  let stopChecking: Cancel = () => {}
  const onRevoked = (revoked: Failure): void => {
    refusal = revoked
    watch.close()
    onUpdate()
  }
  return {
    start: () => {
      refusal = caller.authorize(action, trace)
      if (refusal !== undefined) return
      caller.record(action, 'ok', trace)
      stopChecking = caller.onRevoked(action, onRevoked, trace)
      watch.start()
    },
    take: () => (refusal === undefined ? watch.take() : undefined),
    get failure() {
      return refusal ?? watch.failure
    },
    get isComplete() {
      return watch.isComplete === true
    },
    get bufferedBytes() {
      return watch.bufferedBytes ?? 0
    },
    close: () => {
      stopChecking()
      watch.close()
    }
  }
}

/**
 * Whether `call` releases an internal lock. That needs no permission, because HTTP
 * routes take such locks only on the caller's own idempotency key.
 */
function releasesIdempotencyLock(call: CallOperation): boolean {
  return (
    call.kind === 'mutate-lock' && call.operation.type === 'release' && call.operation.isInternal
  )
}

/**
 * Converts between a transaction's real id and the id that the user sees. All HTTP callers of a
 * node share one session, so a real id would let a user guess the ids of other users.
 */
function toggleMask(caller: Caller, id: TransactionRef): TransactionRef {
  const mask = caller.scoped('transaction', id.seq, id.anchor)
  if (mask === undefined) return id
  const session = Buffer.from(id.session, 'hex').map((byte, i) => byte ^ (mask[i] as number))
  return { ...id, session: hex(session) }
}
