import { ByteReader, ByteWriter } from './bytes.ts'
import { GROUPS_MAX } from './cluster-map.ts'
import type { GroupId } from './ids.ts'

/** The estimated bytes of one replica of each partition. */
export type PartitionBytes = ReadonlyMap<GroupId, number>

/** Layout: count, (group, bytes). */
export function encodePartitionBytes(sizes: PartitionBytes): Uint8Array {
  const writer = new ByteWriter(256).varint(sizes.size)
  for (const [group, bytes] of sizes) writer.varint(group).figure(bytes)
  return writer.finish()
}

export function decodePartitionBytes(body: Uint8Array): PartitionBytes {
  const reader = new ByteReader(body)
  const sizes = new Map(reader.list(GROUPS_MAX, () => [reader.varint(), reader.varint()] as const))
  reader.end()
  return sizes
}
