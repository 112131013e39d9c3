import { type Coroutine, inParallel } from '../../../base/platform/coroutine.ts'
import type { OrFailure } from '../../../base/protocol/errors.ts'
import { type GroupId, groupOfPartition } from '../../../base/protocol/ids.ts'
import type { CallKind, CallOf, CallOutcome, CallResults } from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import { request } from '../requests.ts'

export const allGroups = (partitions: number): readonly GroupId[] =>
  Array.from({ length: partitions }, (_, partition) => groupOfPartition(partition))

/** `results` are in the order of the calls. */
export type AllOutcome<Kind extends CallKind> = OrFailure<{
  readonly results: readonly CallResults[Kind][]
}>

/** Makes calls in parallel. It waits for all of them, also if it then returns the first failure. */
export function* callAll<Kind extends CallKind>(
  context: Pick<CallContext, 'call'>,
  operations: readonly CallOf<Kind>[],
  timeoutMs: number
): Coroutine<AllOutcome<Kind>> {
  const outcomes: CallOutcome[] = []
  const options = { timeoutMs, queues: true }
  const send = (operation: CallOf<Kind>) => request<Kind>(context, operation, options)
  yield* inParallel(operations, Infinity, send, (outcome, i) => {
    outcomes[i] = outcome
  })
  const failed = outcomes.find((outcome) => !outcome.ok)
  return failed ?? { ok: true, results: outcomes as CallResults[Kind][] }
}
