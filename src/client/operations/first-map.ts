import type { Cancel } from '../../base/platform/clock.ts'
import { type Failure, failure } from '../../base/protocol/errors.ts'
import type { ReadContext } from './call-context.ts'

const NO_MAP = failure('unavailable', 'the cluster map is not known yet; retry shortly')

/** Waits for the first cluster map. After a cancellation, neither function is called. */
export function afterFirstMap(
  context: Pick<ReadContext, 'call' | 'view'>,
  timeoutMs: number,
  onMap: () => void,
  onFailure: (failed: Failure) => void
): Cancel {
  let isCancelled = false
  const cancel = context.call({ kind: 'await-map' }, { timeoutMs }, (outcome) => {
    if (isCancelled) return
    if (!outcome.ok) onFailure(outcome.failure)
    // In a node, the view is not that of the router, which may get a map first.
    else if (context.view === undefined) onFailure(NO_MAP)
    else onMap()
  })
  return () => {
    isCancelled = true
    cancel()
  }
}
