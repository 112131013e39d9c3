// The calls on a client that become part of the transaction whose callback makes them. The
// browser build omits this file, because there no call can be traced to a callback.

import { errorOf, failure } from '../../base/protocol/errors.ts'
import type { CheckedOptions } from '../calls/arguments.ts'
import type { CallContext } from '../operations/call-context.ts'
import { enclosingCallback } from '../operations/callback-context.ts'
import type { StreamEntry, StreamQuery } from '../operations/scans/scan.ts'
import {
  holds,
  type KeyCondition,
  nameOfKey,
  type TransactionRequest
} from '../operations/transactions/transaction-steps.ts'
import { ExtensionRetries } from './extensions.ts'
import { type Attempt, failedCheck, type Outcome } from './transaction-attempt.ts'

type Limits = Pick<CheckedOptions, 'signal' | 'timeout'>
type Callback<R> = (attempt: Attempt) => Promise<R>

/** The attempt of the client whose callback is making the current call. */
export const enclosingAttempt = (context: CallContext): Attempt | undefined =>
  enclosingCallback(context) as Attempt | undefined

/** Keeps the enclosing transaction open for a call that has to wait before it can join. */
export const awaitedByTransaction = <T>(context: CallContext, call: Promise<T>): Promise<T> =>
  enclosingAttempt(context)?.work.waitFor(call) ?? call

export function joinRead(attempt: Attempt, keys: readonly Uint8Array[], limits: Limits) {
  return withLimits(attempt, limits, () => attempt.read(keys))
}

export async function* joinScan<E>(
  attempt: Attempt,
  query: StreamQuery,
  options: Limits & { readonly decode: (entry: StreamEntry) => E }
): AsyncGenerator<E, undefined> {
  const entries = attempt.scanStored(query, options.decode)
  try {
    for (;;) {
      const { done, value } = await withLimits(attempt, options, () => entries.next())
      if (done) return
      yield value
    }
  } finally {
    // Not awaited, because it would wait for a read that has exceeded the limits.
    void entries.return(undefined)
  }
}

/** Runs a `txn` that only reads, and has no condition on a lock. */
export function joinTxn(attempt: Attempt, request: TransactionRequest, limits: Limits) {
  const evaluate = async (own: Attempt) => {
    const conditions = request.if as readonly KeyCondition[]
    const failed = await failedConditions((keys) => own.read(keys), conditions)
    const committed = failed.length === 0
    const steps = committed ? request.steps : request.otherwise
    const records = await own.read(steps.map(({ key }) => key))
    const results = records.map((record) => ({ type: 'got', record }) as const)
    return { committed, failed: failed.map(({ index }) => index), results }
  }
  return runNested(attempt, evaluate, limits)
}

async function failedConditions(read: Attempt['read'], conditions: readonly KeyCondition[]) {
  const records = await read(conditions.map(({ key }) => key))
  return conditions.flatMap((condition, index) => {
    const record = records[index]
    // A buffered write has revision 0, which in a condition means that the key does not exist.
    const stored = record?.revision === 0 ? { ...record, revision: -1 } : record
    return holds(condition, stored) ? [] : { index, key: condition.key, record }
  })
}

/**
 * Runs a transaction inside `parent`. It sees the parent's writes, and its own become the parent's
 * if it succeeds. Its reads are the parent's in any case, because its error may depend on them.
 */
export function runNested<R>(parent: Attempt, callback: Callback<R>, limits: Limits): Promise<R> {
  const nested = withLimits(parent, limits, async (stopped) => {
    const signal = stopped ? AbortSignal.any([parent.signal, stopped]) : parent.signal
    const retries = new ExtensionRetries()
    const run = () => runOnce(parent, callback, { signal, retries })
    let outcome = await run()
    // After a conflict they take turns, or n of them on one key would run n²/2 times.
    while (outcome === undefined) outcome = await parent.inTurn(run)
    if ('error' in outcome) throw outcome.error
    return outcome.result
  })
  return parent.work.waitFor(nested)
}

/** Resolves with undefined if the callback must run again. */
async function runOnce<R>(
  parent: Attempt,
  callback: Callback<R>,
  { signal, retries }: { readonly signal: AbortSignal; readonly retries: ExtensionRetries }
): Promise<Outcome<R> | undefined> {
  signal.throwIfAborted()
  const { journal } = parent.writes
  const journalStart = journal.length
  const readNames = new Set<string>()
  const read = (keys: readonly Uint8Array[]) => {
    for (const key of keys) readNames.add(nameOfKey(key))
    return parent.read(keys)
  }
  const attempt = parent.nest({
    context: parent.context,
    signal,
    read: (keys, work) => work.read(read(keys)),
    scan: (query) => parent.scanStored(query, (entry) => entry)
  })
  const outcome = await attempt.run(callback)
  const commits = 'result' in outcome && !attempt.isRolledBack
  const [failed] = commits ? await failedConditions(read, attempt.conditions) : []
  // Its writes must not come between a read and a write of one of the parent's tables or queues.
  const { layerCalls } = parent.work
  while (commits && attempt.bufferedWrites.size > 0 && !layerCalls.isIdle)
    await new Promise<void>((resolve) => layerCalls.wait(resolve))
  signal.throwIfAborted()
  // Another task of the parent, such as another nested transaction, has changed what it has read.
  const wasRead = (key: Uint8Array) => readNames.has(nameOfKey(key)) || attempt.mayScan(key)
  if (journal.slice(journalStart).some(wasRead)) return undefined
  const ended = failed ? { error: failedCheck(failed.key, failed.record) } : outcome
  if ('result' in ended) {
    if (commits) parent.adopt(attempt)
    return ended
  }
  const last = { extensions: attempt.extensions, hasFailedCondition: failed !== undefined }
  if (!(await retries.mustRepeat(last, ended.error, { signal }))) return ended
  parent.markOutdated()
  return undefined
}

/** Ends the wait for `run` at the limits of one call. The transaction's own limits apply too. */
async function withLimits<T>(
  attempt: Attempt,
  { signal, timeout }: Limits,
  run: (stopped?: AbortSignal) => Promise<T>
): Promise<T> {
  if (signal === undefined && timeout === undefined) return await run()
  signal?.throwIfAborted()
  const own = new AbortController()
  const { promise: stopped, reject } = Promise.withResolvers<never>()
  const stop = (reason: unknown): void => {
    reject(reason)
    own.abort(reason)
  }
  const onAbort = (): void => stop(signal?.reason)
  const onTimeout = (): void =>
    stop(errorOf(failure('timeout', `the call did not finish within its timeout of ${timeout} ms`)))
  const stopTimer =
    timeout === undefined ? undefined : attempt.context.timers.after(timeout, onTimeout)
  signal?.addEventListener('abort', onAbort)
  try {
    return await Promise.race([stopped, run(own.signal)])
  } finally {
    stopTimer?.()
    signal?.removeEventListener('abort', onAbort)
  }
}
