import { GROUPS_MAX } from './cluster-map.ts'
import type { GroupId } from './ids.ts'
import { figure, mapOf, varint } from './layout/layout.ts'

/** The estimated bytes of one replica of each partition. */
export type PartitionBytes = ReadonlyMap<GroupId, number>
export const PARTITION_BYTES = mapOf(GROUPS_MAX, varint, figure)
