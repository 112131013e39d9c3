import type { DataOperation } from '../../../base/protocol/keys/operation.ts'
import { groupOf } from '../../routing/calls/transaction-plan.ts'
import type { CallOutcome } from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import type { QueueSlot } from './key-queues.ts'
import { nameOfKey } from './transaction-steps.ts'

/**
 * Passes the values in `writes` to the transactions queued behind `writer`, which saves them a
 * round of reads. Call this before sending the commit, and then call the returned function with the
 * commit's outcome.
 */
export function handOver(
  { keyQueues, view }: CallContext,
  writer: QueueSlot,
  writes: readonly DataOperation[]
): (outcome: CallOutcome<'transact'>) => void {
  const sentAfter = keyQueues.lastTicket
  const lastWrites = new Map(writes.map((write, i) => [nameOfKey(write.key), { write, i }]))
  const awaited = [...lastWrites].flatMap(([name, { write, i }]) => {
    if (write.type !== 'put' || !keyQueues.isAwaited(name)) return []
    if (write.ttlMs !== undefined || write.keepTtl || write.contentEncoding !== undefined) return []
    // The value is copied because the caller may change its array after the commit.
    return { name, key: write.key, value: new Uint8Array(write.value), i }
  })
  return (outcome) => {
    if (!outcome.ok || outcome.kind !== 'transact' || outcome.decision.type !== 'committed') return
    for (const { name, key, value, i } of awaited) {
      const result = outcome.decision.results[i]
      const group = groupOf(key, view?.map.settings.partitions ?? 1)
      const applied = outcome.groups.find((observed) => observed.group === group)?.applied ?? 0
      if (result?.type !== 'written') continue
      const record = { value, revision: result.revision }
      keyQueues.setLastWrite(name, { writer, record, group, applied, sentAfter })
    }
  }
}
