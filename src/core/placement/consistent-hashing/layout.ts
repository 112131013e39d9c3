import type { NodeId } from '../../../base/protocol/ids.ts'

/** The nodes of each partition. */
export type Layout = readonly (readonly NodeId[])[]

/** Nodes that hold the same `size` partitions. */
export interface NodeSet {
  readonly nodes: readonly NodeId[]
  readonly size: number
}

/** Equal for the same nodes in any order. */
export const keyOf = (nodes: readonly NodeId[]): string =>
  nodes.toSorted((a, b) => (a < b ? -1 : 1)).join()

export const setsOf = (layout: Layout): readonly NodeSet[] =>
  Array.from(Map.groupBy(layout, keyOf).values(), (own) => ({
    nodes: own[0] ?? [],
    size: own.length
  }))

export const countSets = (layout: Layout): number => setsOf(layout).length

/** The number of replicas that must be copied to get from one layout to another. */
export function countCopies(from: Layout, to: Layout): number {
  return to.flatMap((nodes, p) => nodes.filter((node) => !from[p]?.includes(node))).length
}

/** Whether some partition has other nodes in `to`. A new preferred leader is not a move. */
export const hasMoves = (from: Layout, to: Layout): boolean =>
  countCopies(from, to) + countCopies(to, from) > 0
