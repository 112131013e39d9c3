import type { Cancel } from '../../base/platform/clock.ts'
import type { Failure } from '../../base/protocol/errors.ts'
import type { BaseContext } from './base-context.ts'

/** Waits for the first cluster map. After a cancellation, neither function is called. */
export function afterFirstMap(
  context: Pick<BaseContext, 'call'>,
  timeoutMs: number,
  onMap: () => void,
  onFailure: (failed: Failure) => void
): Cancel {
  let isCancelled = false
  const cancel = context.call({ kind: 'await-map' }, { timeoutMs }, (outcome) => {
    if (isCancelled) return
    if (outcome.ok) onMap()
    else onFailure(outcome.failure)
  })
  return () => {
    isCancelled = true
    cancel()
  }
}
