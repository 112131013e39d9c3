import { startsWith } from '../../../base/protocol/bytes.ts'
import { decodeRecord, type KeyChange } from '../../../base/protocol/keys/record.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import type { Watches } from '../../../core/replication/watches/watches.ts'
import { dataKey, keyText, userKeyOf } from '../../../core/state/rows/row-keys.ts'
import { type ChangeRow, keyBytes, type Queries, type Reports } from '../queries.ts'

/**
 * Returns the latest `limit` changes from the history kept for watches, and the number of older
 * ones skipped. Unlike a watch, this sends no values, so it stays cheap under any write load.
 */
export function reportChanges(
  watches: Watches,
  replicas: readonly Replica[],
  { prefix, after, limit }: Queries['changes']
): Reports['changes'] {
  const rowPrefix = dataKey(keyBytes(prefix))
  const lists = replicas.map((replica, i) => {
    const retained = watches.retainedAfter(replica, after[i] ?? replica.position)
    const changes = Array.from(retained, ({ change }) => change)
    return changes.filter(({ rowKey }) => startsWith(rowKey, rowPrefix))
  })
  const total = lists.reduce((sum, list) => sum + list.length, 0)
  // Take changes from the partitions round-robin, newest first, because there is no order across
  // partitions.
  const latest: KeyChange[] = []
  while (latest.length < Math.min(limit, total))
    latest.push(...lists.flatMap((list) => list.pop() ?? []))
  const changes = latest.slice(0, limit).reverse().map(rowOf)
  const positions = replicas.map(
    ({ group, position }, i) => [group, Math.max(position, after[i] ?? 0)] as const
  )
  return {
    changes,
    skipped: total - changes.length,
    positions: positions.filter(([, at], i) => at !== after[i])
  }
}

function rowOf({ rowKey, record, revision, expired }: KeyChange): ChangeRow {
  const key = keyText(userKeyOf(rowKey))
  if (record === undefined) return { type: expired ? 'expire' : 'delete', key, revision, size: 0 }
  return { type: 'put', key, revision, size: decodeRecord(record).value.length }
}
