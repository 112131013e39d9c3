import { figure, mapOf, varint } from '../encoding/layout.ts'
import type { GroupId } from '../ids.ts'
import { GROUPS_MAX } from './map.ts'

/** The estimated bytes of one replica of each partition. */
export type PartitionBytes = ReadonlyMap<GroupId, number>
export const PARTITION_BYTES = mapOf(GROUPS_MAX, varint, figure)
