import { invalid } from '../../base/protocol/errors.ts'
import type { Tx } from '../../client/api.ts'
import type { Job } from './api.ts'
import type { Claim } from './claim.ts'
import type { Store } from './store.ts'

export type Handler<T, V> = (job: Job<T, V>) => unknown

/** With `returned`, the job has succeeded but is not removed yet. */
export type HandlerOutcome =
  | { readonly type: 'returned' | 'completed' }
  | { readonly type: 'failed'; readonly error: unknown }

const ROLLED_BACK: HandlerOutcome = {
  type: 'failed',
  error: 'the transaction of complete() was rolled back'
}

/** Runs one attempt. Rejects if the handler throws although it has completed its job. */
export async function callHandler<T, V>(
  handler: Handler<T, V>,
  { values }: Store<T, V>,
  claim: Claim<T, V>
): Promise<HandlerOutcome> {
  let completion: Promise<HandlerOutcome> | undefined
  let mayComplete = true
  const complete = <R>(run: (tx: Tx<V>) => Promise<R> | R): Promise<R> => {
    if (typeof run !== 'function') throw invalid('the argument of complete() must be a function')
    if (!mayComplete) throw invalid('call complete() only once, and before the handler returns')
    mayComplete = false
    const committed = claim.complete(run)
    const result = committed.then((outcome) => outcome.result)
    // This also handles the rejection of `result`, which a handler need not await.
    completion = Promise.all([committed, result]).then(
      ([{ isRolledBack }]) => (isRolledBack ? ROLLED_BACK : { type: 'completed' }),
      (error: unknown) => ({ type: 'failed', error })
    )
    return result
  }
  try {
    const stored = { value: claim.value, revision: 0 }
    const { key: id, value } = values.decoderFor(claim.id).lazyEntry(stored)
    await handler({ id, value, attempt: claim.attempt, signal: claim.lock.signal, complete })
  } catch (error) {
    mayComplete = false
    if ((await completion)?.type === 'completed') throw error
    return { type: 'failed', error }
  }
  mayComplete = false
  return (await completion) ?? { type: 'returned' }
}
