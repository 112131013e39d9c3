import { groupOfPartition } from '../../../base/protocol/ids.ts'
import { partitionOf } from '../../../base/protocol/keys/partitioning.ts'
import { type EncodedRead, MANY_READ_BYTES_MAX } from '../../../base/protocol/reads/get-many.ts'
import { encodeRead } from '../../../base/protocol/reads/read.ts'
import { readAtFollower } from '../follower-reads.ts'
import { isObstacle } from '../partition/read-view.ts'
import type { ReplicaLog } from '../replica.ts'

/**
 * Reads keys at the applied index of a log that ReadIndex has shown to be current. Stops at a key
 * that is in another log, is lost or would have to wait, and when the values get too large.
 *
 * A complete result has no half of a transaction: one that spans logs has left an intent on each
 * key that it has yet to write.
 */
export function readAtOneIndex(
  log: ReplicaLog,
  keys: readonly Uint8Array[],
  { partitions, isFollower }: { readonly partitions: number; readonly isFollower: boolean }
): readonly EncodedRead[] {
  const reads: EncodedRead[] = []
  if (!isFollower && !log.mayRead) return reads
  const now = isFollower ? log.clock.peek() : log.clock.now()
  let bytes = 0
  for (const key of keys) {
    const group = groupOfPartition(partitionOf(key, partitions))
    const replica = log.get(group)
    if (replica === undefined) break
    const view = replica.tryRead()
    if (view === undefined || bytes >= MANY_READ_BYTES_MAX) break
    const record = isFollower ? readAtFollower(replica, view, key) : view.get(key)
    if (record === 'leader' || isObstacle(record)) break
    if (record?.expiresAt !== undefined && record.expiresAt <= now) break
    const read = encodeRead(record, now)
    bytes += read.length
    reads.push({ group, applied: view.applied, read })
  }
  return reads
}
