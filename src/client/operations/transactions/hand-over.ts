import type { DataOperation } from '../../../base/protocol/keys/operation.ts'
import { groupOf } from '../../routing/calls/transaction-plan.ts'
import type { CallOutcome } from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import type { KeyTable, Turn } from '../order/key-table.ts'
import { nameOfKey, type ReadKey } from './transaction-steps.ts'

/**
 * Passes the values in `writes` to the transactions queued behind `writer`, which saves them a
 * round of reads. Call this before sending the commit, and then call the returned function with the
 * commit's outcome.
 */
export function handOver(
  { keys, map }: CallContext,
  writer: Turn,
  writes: readonly DataOperation[]
): (outcome: CallOutcome<'transact'>) => void {
  const sentAfter = keys.lastTicket
  const lastWrites = new Map(writes.map((write, i) => [nameOfKey(write.key), { write, i }]))
  const awaited = [...lastWrites].flatMap(([name, { write, i }]) => {
    if (write.type !== 'put' || !keys.find(name)?.turns?.hasWaiters) return []
    if (write.ttlMs !== undefined || write.keepTtl || write.contentEncoding !== undefined) return []
    // The value is copied because the caller may change its array after the commit.
    return { name, key: write.key, value: new Uint8Array(write.value), i }
  })
  return (outcome) => {
    if (!outcome.ok || outcome.kind !== 'transact' || outcome.decision.type !== 'committed') return
    for (const { name, key, value, i } of awaited) {
      const result = outcome.decision.results[i]
      const group = groupOf(key, map?.settings.partitions ?? 1)
      const applied = outcome.groups.find((observed) => observed.group === group)?.applied ?? 0
      const known = keys.find(name)
      if (result?.type !== 'written' || known?.turns === undefined) continue
      const record = { value, revision: result.revision }
      known.lastWrite = { writer, record, group, applied, sentAfter }
    }
  }
}

/**
 * Removes the previous holder's write to `key`, and returns it if it was sent after `turn` was
 * requested. Such a value is as good as a strong read: it was current at some moment during the
 * turn's transaction.
 */
export function takeHandedOver(keys: KeyTable, turn: Turn, key: Uint8Array): ReadKey | undefined {
  const name = nameOfKey(key)
  const known = turn.modes.has(name) ? keys.find(name) : undefined
  if (known?.lastWrite === undefined) return undefined
  const { record, group, applied, sentAfter } = known.lastWrite
  known.lastWrite = undefined
  return turn.ticket <= sentAfter ? { key, record, group, applied } : undefined
}
