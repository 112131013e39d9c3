import {
  type ClusterId,
  type GroupId,
  groupOfPartition,
  partitionOfGroup
} from '../protocol/ids.ts'
import { LOG_NUMBER_MAX } from '../protocol/limits.ts'

// Where a watch stands, as text:
//
//   1-CLUSTER-P-PLACE.PLACE.…     of all P partitions, in their order
//   1-CLUSTER-P-i_PLACE           of partition i alone
//
// 1 is the version, CLUSTER the first 8 digits of the cluster's id, numbers are in base 36. A place
// is the position up to which all was told; or POSITION~COUNT: of the changes of that position, and
// of nothing behind it, so many were told, counted over all keys.

/** Up to which of the changes of one group all was told. */
export interface WatchPosition {
  readonly position: number
  /** Of the changes at `position`; undefined: all of them. */
  readonly count?: number
}

const VERSION = '1'
const CLUSTER_DIGITS = 8
const BASE = 36
const CURSOR_PATTERN = /^1-([0-9a-f]{8})-([0-9a-z]{1,6})-([0-9a-z._~]+)$/
const POSITION_PATTERN = /^([0-9a-z]{1,11})(?:~([0-9a-z]{1,6}))?$/

/** What is watched: one partition, or all. */
export interface WatchScope {
  readonly clusterId: ClusterId
  readonly partitions: number
  /** In ascending order: one group, or those of all partitions. */
  readonly groups: readonly GroupId[]
}

/** What stands in a cursor for one group. */
export function formatPosition({ position, count }: WatchPosition): string {
  const whole = position.toString(BASE)
  return count === undefined ? whole : `${whole}~${count.toString(BASE)}`
}

/** `places`: the text of each group, in their order. */
export function formatCursor(scope: WatchScope, positions: readonly string[]): string {
  const { clusterId, partitions, groups } = scope
  const head = `${VERSION}-${clusterId.slice(0, CLUSTER_DIGITS)}-${partitions.toString(BASE)}-`
  const [first] = groups
  if (groups.length === partitions || first === undefined) return head + positions.join('.')
  return `${head}${partitionOfGroup(first).toString(BASE)}_${positions[0]}`
}

/** Where `cursor` says that a watch of `watched` stands; else what is wrong with it, in words. */
export function parseCursor(
  cursor: string,
  scope: WatchScope
): ReadonlyMap<GroupId, WatchPosition> | string {
  const [, cluster, count = '', rest = ''] = CURSOR_PATTERN.exec(cursor) ?? []
  if (cluster === undefined) return 'it is no cursor as a watch gives them'
  const { clusterId, partitions, groups } = scope
  if (!clusterId.startsWith(cluster) || Number.parseInt(count, BASE) !== partitions) {
    return 'it is of another cluster'
  }
  const positions = parsePositions(rest, partitions)
  if (positions === undefined) return 'it is no cursor as a watch gives them'
  if (groups.some((group) => !positions.has(group))) return 'it is of a watch of other keys'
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
