import { partitionOf } from '../../src/base/protocol/keys/partitioning.ts'

/** A key of each partition. */
export function keyOfEach(partitions: number): string[] {
  const found = new Map<number, string>()
  for (let i = 0; found.size < partitions; i++) {
    const key = `fault/${i}`
    const partition = partitionOf(Buffer.from(key), partitions)
    if (!found.has(partition)) found.set(partition, key)
  }
  return Array.from({ length: partitions }, (_, partition) => found.get(partition) ?? '')
}
