import type { ClusterStatus, NodeStatus } from '../../../base/protocol/inspection/api.ts'

import { count } from '../text/format.ts'

export type Partition = ClusterStatus['partitions'][number]

const COLUMNS_MAX = 64

/**
 * The label of each replica role. A cell that covers several replicas shows whichever of their
 * roles comes first in this list.
 */
export const ROLES = {
  missing: 'out of reach',
  stranded: 'no leader',
  arriving: 'arriving',
  leaving: 'leaving',
  leads: 'leader',
  follows: 'follower'
} as const

export type Role = keyof typeof ROLES

export const ROLE_ORDER = Object.keys(ROLES) as readonly Role[]

/**
 * Groups the partitions into columns. They are sorted by preferred rather than current leader, so
 * that elections do not reorder the columns, and then by log.
 */
export function columnsOf(
  partitions: readonly Partition[],
  nodes: readonly NodeStatus[]
): Partition[][] {
  const rows = new Map<string | undefined, number>(nodes.map(({ id }, i) => [id, i]))
  const rowOf = ({ moving, replicas }: Partition): number =>
    rows.get(moving?.to[0] ?? replicas[0]?.node) ?? 0
  const sorted = partitions.toSorted((a, b) => rowOf(a) - rowOf(b) || a.log - b.log)
  const width = Math.ceil(sorted.length / COLUMNS_MAX)
  return [...Map.groupBy(sorted, (_, i) => Math.floor(i / width)).values()]
}

/** Explains why partitions have the same leader. Undefined if each has its own log. */
export function sharingOf(partitions: readonly Partition[]): string | undefined {
  const logs = new Set(partitions.map(({ log }) => log)).size
  if (logs === partitions.length) return undefined
  return logs === 1
    ? 'all partitions share one Raft log, so one node leads them'
    : `the partitions share ${count(logs)} Raft logs, each with one leader`
}

/** The number of other partitions in the same log. */
export function othersInLog(partitions: readonly Partition[], { log }: Partition): number {
  return partitions.filter((other) => other.log === log).length - 1
}

export function cellOf(
  column: readonly Partition[],
  nodes: readonly NodeStatus[]
): Role | undefined {
  const roles = new Set(nodes.flatMap((node) => column.map((partition) => roleOf(partition, node))))
  return ROLE_ORDER.find((role) => roles.has(role))
}

function roleOf(
  { replicas, moving, leader }: Partition,
  { id, reachable }: NodeStatus
): Role | undefined {
  const replica = replicas.find(({ node }) => node === id)
  const isTarget = moving?.to.includes(id)
  if (replica === undefined && !isTarget) return undefined
  if (!reachable) return 'missing'
  if (leader === null) return 'stranded'
  if (!replica?.voter) return 'arriving'
  if (isTarget === false) return 'leaving'
  return leader === id ? 'leads' : 'follows'
}
