import type { NodeId } from '../../../base/protocol/ids.ts'
import { keyOf, type Layout, type NodeSet } from '../consistent-hashing/layout.ts'

const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2

interface OpenSet extends NodeSet {
  readonly partitions: Set<number>
}

/**
 * Assigns the partitions to `sets` so that few replicas are copied: first as many as possible that
 * need no copy, then those that need one, and so on. Each round is a bipartite matching.
 */
export function matchPartitions(current: Layout, sets: readonly NodeSet[]): Layout {
  const open = sets.map((set): OpenSet => ({ ...set, partitions: new Set() }))
  /** For each partition: the sets that it may join, which all need equally many copies. */
  const choices = new Map<number, readonly OpenSet[]>()
  const visited = new Set<OpenSet>()
  const makeRoom = (set: OpenSet): boolean => {
    if (visited.has(set)) return false
    visited.add(set)
    const moved = [...set.partitions].find(place)
    return moved !== undefined && set.partitions.delete(moved)
  }
  const place = (partition: number): boolean => {
    const own = choices.get(partition) ?? []
    const set = own.find(({ partitions, size }) => partitions.size < size) ?? own.find(makeRoom)
    if (set === undefined) return false
    set.partitions.add(partition)
    visited.clear()
    return true
  }
  for (let copies = 0, waiting = interleaved(current); waiting.length > 0; copies++) {
    for (const alike of Map.groupBy(waiting, (p) => keyOf(current[p] ?? [])).values()) {
      const isNew = (node: NodeId): boolean => !current[alike[0] as number]?.includes(node)
      const matching = open.filter(({ nodes }) => nodes.filter(isNew).length === copies)
      for (const partition of alike) choices.set(partition, matching)
    }
    waiting = waiting.filter((partition) => !place(partition))
  }
  return layoutFrom(open, current)
}

/** Remaining nodes keep their order, and thus the leadership. New nodes take turns to be first. */
function layoutFrom(sets: readonly OpenSet[], current: Layout): Layout {
  const result = [...current]
  for (const { nodes, partitions } of sets) {
    for (const [turn, partition] of [...partitions].entries()) {
      const kept = current[partition]?.filter((node) => nodes.includes(node)) ?? []
      result[partition] = [...new Set([...kept, ...nodes.slice(turn % nodes.length), ...nodes])]
    }
  }
  return result
}

/**
 * Orders the partitions so that every run has low and high numbers alike (Fibonacci hashing). The
 * lowest partition of a transaction usually coordinates it, so a set of low numbers would work
 * harder.
 */
export function interleaved(layout: Layout): readonly number[] {
  return [...layout.keys()].sort((a, b) => ((a * GOLDEN_RATIO) % 1) - ((b * GOLDEN_RATIO) % 1))
}
