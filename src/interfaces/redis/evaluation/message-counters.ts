import type { GroupId } from '../../../base/protocol/ids.ts'
import { toByteString } from '../../../client/redis/byte-string.ts'
import { type KeyLayout, MESSAGE_COUNTERS } from '../../../client/redis/key-layout.ts'
import type { ByteString } from '../../../client/redis/reply.ts'

// Each partition has a key that counts the calls that have published messages. A call increments it
// as part of its commit. So the numbers follow the order of the commits under any leader, and an
// attempt that fails leaves no gap.

const keysByPartitionCount = new Map<number, ReadonlyMap<GroupId, ByteString>>()

export const isCounterKey = (storedKey: ByteString): boolean =>
  storedKey.startsWith(MESSAGE_COUNTERS)

/** The stored key of a partition's counter ends with the lowest number that hashes to it. */
export function counterKey(layout: KeyLayout, group: GroupId): ByteString {
  const keys = keysByPartitionCount.get(layout.partitions) ?? findKeys(layout)
  return keys.get(group) as ByteString
}

function findKeys(layout: KeyLayout): ReadonlyMap<GroupId, ByteString> {
  const keys = new Map<GroupId, ByteString>()
  for (let suffix = 0; keys.size < layout.partitions; suffix++) {
    const group = layout.groupOfStored(MESSAGE_COUNTERS + suffix)
    if (!keys.has(group)) keys.set(group, MESSAGE_COUNTERS + suffix)
  }
  keysByPartitionCount.set(layout.partitions, keys)
  return keys
}

/** A counter that another interface has deleted or overwritten starts again. */
export function parseCounter(value: Uint8Array | undefined): number {
  const text = value === undefined ? '' : toByteString(value)
  return /^\d{1,15}$/.test(text) ? Number(text) : 0
}
