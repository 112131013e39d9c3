import { bytes } from '../encoding/layout.ts'
import type { GroupId } from '../ids.ts'

/** A bitmap, with one bit for each group. The 64 partitions of a log take nine bytes. */
export type PartitionSet = Uint8Array

const BYTES_MAX = 1_024
export const PARTITION_SET = bytes(BYTES_MAX)

export function partitionSetOf(groups: readonly GroupId[]): PartitionSet {
  const set = new Uint8Array((Math.max(0, ...groups) >> 3) + 1)
  for (const group of groups) set[group >> 3] = (set[group >> 3] as number) | (1 << (group & 7))
  return set
}

export const hasPartition = (set: PartitionSet, group: GroupId): boolean =>
  ((set[group >> 3] ?? 0) & (1 << (group & 7))) !== 0

export const includesAll = (outer: PartitionSet, inner: PartitionSet): boolean =>
  inner.every((bits, i) => (bits & ~(outer[i] ?? 0)) === 0)

/** In ascending order. */
export function groupsIn(set: PartitionSet): GroupId[] {
  const groups: GroupId[] = []
  for (let group = 0; group < 8 * set.length; group++)
    if (hasPartition(set, group)) groups.push(group)
  return groups
}
