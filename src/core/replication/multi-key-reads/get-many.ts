import { groupOfPartition } from '../../../base/protocol/ids.ts'
import { partitionOf } from '../../../base/protocol/keys/partitioning.ts'
import { type EncodedRead, MANY_READ_BYTES_MAX } from '../../../base/protocol/reads/get-many.ts'
import { encodeRead } from '../../../base/protocol/reads/read.ts'
import { readAtFollower } from '../follower-reads.ts'
import { isObstacle, type ReadView } from '../partition/read-view.ts'
import type { Replica, ReplicaLog } from '../replica.ts'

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
): readonly (EncodedRead | undefined)[] {
  if (!isFollower && !log.mayRead) return keys.map(() => undefined)
  const now = isFollower ? log.clock.peek() : log.clock.now()
  const reads: (EncodedRead | undefined)[] = []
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
  const record = (isFollower ? readAtFollower : readAtLeader)(replica, view, key)
  if (record === 'leader' || isObstacle(record)) return undefined
  if (record?.expiresAt !== undefined && record.expiresAt <= now) return undefined
  return { group: replica.group, applied: view.applied, read: encodeRead(record, now) }
}

/** A caller often reads what it has just committed, while a busy log still defers the RESOLVE. */
function readAtLeader({ lockTable }: Replica, view: ReadView, key: Uint8Array) {
  const read = view.get(key)
  if (!isObstacle(read) || read.type !== 'intent') return read
  const { part, next } = read.intent
  const isLasting = next !== undefined && next.expiresAt === undefined
  return isLasting && lockTable.decisions.get(part) === 'committed' ? next : read
}
