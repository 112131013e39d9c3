import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, runInterruptible, suspend } from '../../../base/platform/coroutine.ts'
import type { OperatorChange, PlacementStatus } from '../../../base/protocol/cluster/operation.ts'
import {
  type Code,
  type Failed,
  type Failure,
  failure,
  type OrFailure
} from '../../../base/protocol/errors.ts'
import { SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { RequestOptions } from '../../routing/calls/types.ts'
import { request, startOperation } from '../requests.ts'
import { type AdminContext, awaitHistorySettings } from './history-status.ts'

const STATUS_UNKNOWN = appliedBut(
  'the change was applied, but the cluster status could not be read afterwards'
)
const HISTORY_PENDING = appliedBut(
  'the setting was changed, but not all partitions follow it yet; see "keymesh status"'
)

const TOO_FEW_NODES =
  'the number of nodes ($1) would be below the number of replicas ($2); ' +
  'add a node first, or use fewer replicas with "keymesh cluster set replicas N"'

/** Rejection codes of the system group that are also public error codes. */
const PUBLIC_CODES: readonly Code[] = [
  'unknown_node',
  'too_few_nodes',
  'not_found',
  'conflict',
  'too_large'
]

export type PlacementStatusOutcome = OrFailure<{ readonly placement: PlacementStatus }>

/**
 * Applies an operator's change, which is idempotent, and returns the new placement status. An
 * `upgrade` first finds the leader with a status request, which every version supports, so that the
 * error can name the leader if it is too old for the upgrade. A change of `historyMs` ends once all
 * partitions follow it.
 */
export function changeCluster(
  context: AdminContext,
  change: OperatorChange,
  options: RequestOptions,
  done: (outcome: PlacementStatusOutcome) => void
): Cancel {
  return runInterruptible(applyChange(context, change, options), done)
}

function* applyChange(
  context: AdminContext,
  change: OperatorChange,
  options: RequestOptions
): Coroutine<PlacementStatusOutcome> {
  const deadline = context.clock.monotonic() + options.timeoutMs
  const remainingMs = (): number => Math.max(1, deadline - context.clock.monotonic())
  const remaining = (): RequestOptions => ({ ...options, timeoutMs: remainingMs() })
  if (change.type === 'upgrade') {
    const before = yield* request(context, { kind: 'prospect' }, options)
    if (!before.ok) return before
  }
  const operation = { type: 'change-cluster', change } as const
  const mutation = { kind: 'mutate', group: SYSTEM_GROUP, operation } as const
  const sent = yield* request<'mutate'>(context, mutation, remaining())
  if (!sent.ok) return { ok: false, failure: markRepeatable(sent.failure) }
  if (sent.result.type === 'refused')
    return { ok: false, failure: parseRejection(sent.result.reason) }
  const after = yield* request(context, { kind: 'prospect' }, remaining())
  if (!after.ok) return STATUS_UNKNOWN
  if (change.type !== 'set' || change.settings.historyMs === undefined) return after
  const wait = awaitHistorySettings(context, after.placement.view.map, remainingMs())
  const areInEffect = yield* suspend<boolean | Failed>((done) => startOperation(wait, done))
  return areInEffect === true ? after : HISTORY_PENDING
}

function appliedBut(message: string): Failed {
  return { ok: false, failure: markRepeatable(failure('unknown_outcome', message, 'unknown')) }
}

function markRepeatable(failed: Failure): Failure {
  return failed.outcome === 'unknown' ? { ...failed, repeatable: true } : failed
}

/** Parses a rejection by the system group, which has the form `code: message`. */
export function parseRejection(reason: string): Failure {
  const [name = '', ...sentence] = reason.split(': ')
  // Reword the message for the user. The state machine's own wording cannot change, because it is
  // part of the replicated state.
  const message = sentence
    .join(': ')
    .replace(/there are (\d+) to keep (\d+) replicas.*/, TOO_FEW_NODES)
  return failure(PUBLIC_CODES.find((code) => code === name) ?? 'invalid_argument', message)
}
