import { groupOfPartition } from '../../../base/protocol/ids.ts'
import { partitionOf } from '../../../base/protocol/keys/partitioning.ts'
import { type EncodedRead, MANY_READ_BYTES_MAX } from '../../../base/protocol/reads/get-many.ts'
import { encodeRead } from '../../../base/protocol/reads/read.ts'
import { readAtFollower } from '../follower-reads.ts'
import { isObstacle, type ReadObstacle } from '../partition/read-view.ts'
import type { Replica, ReplicaLog } from '../replica.ts'

export interface KeyAtIndex extends EncodedRead {
  /**
   * Whether it is the value of a committed intent. The commit may follow writes that the index
   * lacks, for example under a new leader, so the other reads may show an earlier moment.
   */
  readonly isAhead: boolean
}

/**
 * Reads keys at the applied index of a log that ReadIndex has shown to be current, until the values
 * get too large. A key gets no read if it is in another log, is lost or would have to wait.
 *
 * The reads have no half of a transaction: one that spans logs has left an intent on each key that
 * it has yet to write. Such a key gets a read only if the transaction is known to have committed.
 */
export function readAtOneIndex(
  log: ReplicaLog,
  keys: readonly Uint8Array[],
  { partitions, isFollower }: { readonly partitions: number; readonly isFollower: boolean }
): readonly (KeyAtIndex | undefined)[] {
  if (!isFollower && !log.mayRead) return keys.map(() => undefined)
  const now = isFollower ? log.clock.peek() : log.clock.now()
  const reads: (KeyAtIndex | undefined)[] = []
  let bytes = 0
  for (const key of keys) {
    if (bytes >= MANY_READ_BYTES_MAX) break
    const replica = log.get(groupOfPartition(partitionOf(key, partitions)))
    const read = replica && readKey(replica, key, now, isFollower)
    bytes += read?.read.length ?? 0
    reads.push(read)
  }
  return reads
}

function readKey(replica: Replica, key: Uint8Array, now: number, isFollower: boolean) {
  const view = replica.tryRead()
  if (view === undefined) return undefined
  const stored = isFollower ? readAtFollower(replica, view, key) : view.get(key)
  if (stored === 'leader') return undefined
  const isAhead = isObstacle(stored)
  const record = isAhead ? committedValueOf(replica, stored) : stored
  if (isAhead && record === undefined) return undefined
  if (record?.expiresAt !== undefined && record.expiresAt <= now) return undefined
  return { group: replica.group, applied: view.applied, read: encodeRead(record, now), isAhead }
}

/** A caller often reads what it has just committed, while a busy log still defers the RESOLVE. */
function committedValueOf({ lockTable }: Replica, obstacle: ReadObstacle) {
  if (obstacle.type !== 'intent') return undefined
  const { part, next } = obstacle.intent
  const isLasting = next !== undefined && next.expiresAt === undefined
  return isLasting && lockTable.decisions.get(part) === 'committed' ? next : undefined
}
