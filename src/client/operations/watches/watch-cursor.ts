import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import {
  CLUSTER_TAG_PATTERN,
  type ClusterId,
  clusterTagOf,
  type GroupId,
  groupOfPartition,
  partitionOfGroup
} from '../../../base/protocol/ids.ts'
import { LOG_NUMBER_MAX } from '../../../base/protocol/limits.ts'

// The text format of a watch cursor:
//
//   1-CLUSTER-P-POS.POS.…     all P partitions, in order
//   1-CLUSTER-P-i_POS         partition i only
//
// 1 is the version, CLUSTER the result of `clusterTagOf`; numbers are in base 36. POS is
// the last fully delivered position, or POSITION~COUNT if delivery stopped after the first COUNT
// changes of POSITION. COUNT includes changes of keys outside the watched span.

/** How far the changes of one group have been delivered. */
export interface WatchPosition {
  readonly position: number
  /** The number of changes delivered at `position`; undefined if all were. */
  readonly count?: number
}

const VERSION = '1'
const BASE = 36
const CURSOR_PATTERN = new RegExp(`^1-(${CLUSTER_TAG_PATTERN})-([0-9a-z]{1,6})-([0-9a-z._~]+)$`)
const POSITION_PATTERN = /^([0-9a-z]{1,11})(?:~([0-9a-z]{1,6}))?$/

export interface WatchScope {
  readonly clusterId: ClusterId
  readonly partitions: number
  /** One group, or the groups of all partitions in ascending order. */
  readonly groups: readonly GroupId[]
}

export function formatPosition({ position, count }: WatchPosition): string {
  const whole = position.toString(BASE)
  return count === undefined ? whole : `${whole}~${count.toString(BASE)}`
}

export function formatCursor(scope: WatchScope, positions: readonly string[]): string {
  const { partitions, groups } = scope
  const head = `${VERSION}-${clusterTagOf(scope.clusterId)}-${partitions.toString(BASE)}-`
  const [first] = groups
  if (groups.length === partitions || first === undefined) return head + positions.join('.')
  return `${head}${partitionOfGroup(first).toString(BASE)}_${positions[0]}`
}

/** The tag of the cluster that wrote `cursor`, if it is a watch cursor of another cluster. */
export function foreignTagOf(
  cursor: string,
  { clusterId, settings }: ClusterMap
): string | undefined {
  const [, tag, count = ''] = CURSOR_PATTERN.exec(cursor) ?? []
  const hasSameCount = Number.parseInt(count, BASE) === settings.partitions
  return hasSameCount && clusterId.startsWith(tag ?? '') ? undefined : tag
}

/** Returns an error message if a cursor that is not foreign is not valid for `scope`. */
export function parseCursor(
  cursor: string,
  { partitions, groups }: WatchScope
): ReadonlyMap<GroupId, WatchPosition> | string {
  const positions = parsePositions(CURSOR_PATTERN.exec(cursor)?.[3] ?? '', partitions)
  if (positions === undefined) return 'the cursor is malformed; pass a cursor returned by a watch'
  if (groups.some((group) => !positions.has(group)))
    return 'the cursor belongs to a watch of other keys'
  return positions
}

function parsePositions(text: string, partitions: number): Map<GroupId, WatchPosition> | undefined {
  const [partition, single] = text.split('_')
  const positions = new Map<GroupId, WatchPosition>()
  const first = single === undefined ? 0 : Number.parseInt(partition ?? '', BASE)
  const texts = (single ?? text).split('.')
  if (texts.length !== (single === undefined ? partitions : 1)) return undefined
  if (!(first >= 0 && first < partitions)) return undefined
  for (const [i, item] of texts.entries()) {
    const position = parsePosition(item)
    if (position === undefined) return undefined
    positions.set(groupOfPartition(first + i), position)
  }
  return positions
}

function parsePosition(text: string): WatchPosition | undefined {
  const [, whole, part] = POSITION_PATTERN.exec(text) ?? []
  if (whole === undefined) return undefined
  const position = Number.parseInt(whole, BASE)
  if (position > LOG_NUMBER_MAX || (part !== undefined && position === 0)) return undefined
  return part === undefined ? { position } : { position, count: Number.parseInt(part, BASE) }
}
