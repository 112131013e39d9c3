import type { ClusterStatus } from '../../src/base/protocol/inspection/api.ts'

/** Whether every partition is where it should be, and has a leader and all its replicas. */
export function isSettled({ moves, nodes, partitions, settings }: ClusterStatus): boolean {
  const count = settings.replicas
  const isInPlace = partitions.every(
    ({ leader, moving, replicas, liveReplicas }) =>
      leader !== null && !moving && replicas.length === count && liveReplicas === count
  )
  const hasItsShare = nodes.every(({ state, replicas }) => (state === 'up') === replicas > 0)
  return moves.running + moves.waiting === 0 && isInPlace && hasItsShare
}

/** The number of different sets of nodes that hold partitions. */
export const countSets = ({ partitions }: ClusterStatus): number =>
  new Set(
    partitions.map(({ replicas }) =>
      replicas
        .map(({ node }) => node)
        .sort()
        .join()
    )
  ).size

export const countLogs = ({ partitions }: ClusterStatus): number =>
  new Set(partitions.map(({ log }) => log)).size

export function describeLayout(status: ClusterStatus | undefined): string {
  if (status === undefined) return 'no status'
  const { health, settings, nodes, moves } = status
  return [
    `${health} at version ${settings.clusterVersion}`,
    `${countSets(status)} sets`,
    `${countLogs(status)} logs`,
    `${nodes.map(({ replicas }) => replicas).join(' + ')} replicas`,
    `${moves.running + moves.waiting} moves`
  ].join(', ')
}
