import type { KeyResult } from '../../../base/protocol/commands/result.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { Increment } from '../../../base/protocol/keys/operation.ts'
import type { KeyRevision } from '../../../base/protocol/redis/operations.ts'
import { toBytes } from '../../../client/redis/byte-string.ts'
import type { Message, Outcome } from '../../../client/redis/call.ts'
import { groupOf } from '../../../client/routing/calls/transaction-plan.ts'
import { keyOfEvent } from '../evaluation/keyspace-events.ts'
import { counterKey, parseCounter } from '../evaluation/message-counters.ts'
import type { ExecutorDeps } from './deps.ts'
import type { Counters } from './message-order.ts'
import { CALL_OPTIONS, forAll } from './partition-client.ts'

export type CounterIncrement = Increment & { readonly group: GroupId }

const isEvent = ({ channel, payload }: Message): boolean =>
  keyOfEvent(channel, payload) !== undefined

/**
 * The writes with which a call across partitions numbers its messages. Keyspace events alone get no
 * numbers, because turning them on would then make all transactions of a partition conflict.
 */
export function counterIncrements(
  { settings: { layout } }: ExecutorDeps,
  outcome: Outcome,
  used: readonly KeyRevision[]
): readonly CounterIncrement[] {
  if (outcome.type !== 'completed' || outcome.messages.every(isEvent)) return []
  const groups = new Set(used.map(({ key }) => groupOf(key, layout.partitions)))
  return Array.from(groups, (group) => ({
    type: 'increment',
    key: toBytes(counterKey(layout, group)),
    by: 1,
    group
  }))
}

/** `results` are those of a transaction whose first writes are `increments`. */
export function withSequence(
  outcome: Outcome,
  increments: readonly CounterIncrement[],
  results: readonly KeyResult[]
): Outcome {
  if (outcome.type !== 'completed' || increments.length === 0) return outcome
  const sequence = increments.flatMap(({ group }, at) => {
    const result = results[at]
    return result?.type === 'counted' && result.value > 0 ? [{ group, number: result.value }] : []
  })
  return { ...outcome, sequence }
}

/** Leaves out the partitions that are unavailable. */
export function readCounters(
  { context, settings }: ExecutorDeps,
  done: (counters: Counters) => void
): void {
  const counters = new Map<GroupId, number>()
  const read = (group: GroupId, onEnded: () => void): void => {
    const key = toBytes(counterKey(settings.layout, group))
    context.call({ kind: 'get', key, consistency: 'strong' }, CALL_OPTIONS, (outcome) => {
      if (outcome.ok) counters.set(group, parseCounter(outcome.record?.value))
      onEnded()
    })
  }
  settings.refresh((failed) =>
    forAll(failed ? [] : settings.layout.groups, read, () => done(counters))
  )
}
