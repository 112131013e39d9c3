import type { List } from './lists.ts'
import type { Transaction } from './transactions.ts'

/** Edge kinds are bit flags, so that a search can take a set of them. */
export const EDGE = {
  /** The source appended before the target appended. */
  ww: 1,
  /** The target read an append of the source. */
  wr: 2,
  /** The source read before the target appended. */
  rw: 4,
  /** The source returned before the target was called. */
  time: 8,
  /** Like ww and rw, but the target's append was reported as lost. */
  wwLost: 16,
  rwLost: 32,
  /** An edge out of a hub. It continues the edge by which the hub was entered. */
  on: 64
} as const

export interface EdgeReason {
  readonly key: string
  /** The element that makes the edge: appended later (ww), read (wr), or not read yet (rw). */
  readonly element: string
  /** For ww: the preceding element. */
  readonly before?: string
}

/**
 * The order constraints between transactions. Nodes below `transactions` are indexes into the
 * history. The others are hubs: a hub replaces the edges from each of its predecessors to each of
 * its successors, which keeps the graph linear in the size of the history.
 */
export class DependencyGraph {
  readonly transactions: number
  readonly from: number[] = []
  readonly to: number[] = []
  readonly kinds: number[] = []
  readonly reasons: (EdgeReason | undefined)[] = []
  nodes: number
  /** The edges from a node are `byFrom[starts[node]]` to `byFrom[starts[node + 1] - 1]`. */
  starts = new Int32Array(0)
  byFrom = new Int32Array(0)

  constructor(transactions: number) {
    this.transactions = transactions
    this.nodes = transactions
  }

  addHub(): number {
    return this.nodes++
  }

  add(from: number, to: number, kind: number, reason?: EdgeReason): void {
    this.from.push(from)
    this.to.push(to)
    this.kinds.push(kind)
    this.reasons.push(reason)
  }

  /** Builds the edge index. Must be called after the last `add` and before any search. */
  freeze(): void {
    this.starts = new Int32Array(this.nodes + 1)
    this.byFrom = new Int32Array(this.from.length)
    for (const node of this.from) this.starts[node] = (this.starts[node] as number) + 1
    let end = 0
    for (let node = 0; node <= this.nodes; node++) {
      end += this.starts[node] as number
      this.starts[node] = end
    }
    // Each node's range is filled backwards, which turns its end offset into its start offset.
    for (const [edge, node] of this.from.entries()) {
      const index = (this.starts[node] as number) - 1
      this.starts[node] = index
      this.byFrom[index] = edge
    }
  }
}

/** Builds the graph of the transactions that took effect. */
export function dependencies(
  history: readonly Transaction[],
  happened: readonly boolean[],
  lists: Iterable<List>
): DependencyGraph {
  const graph = new DependencyGraph(history.length)
  for (const list of lists) {
    linkSeen(graph, list)
    linkUnseen(graph, list, happened)
  }
  linkTime(graph, history, happened)
  graph.freeze()
  return graph
}

/** Adds the edges implied by the observed element order and by the length of each read. */
function linkSeen(graph: DependencyGraph, { key, orderedAppends, externalReads }: List): void {
  let previous = orderedAppends[0]
  for (const append of orderedAppends) {
    if (append === undefined) continue
    if (previous !== undefined && previous.by !== append.by) {
      const reason = { key, element: append.element, before: previous.element }
      graph.add(previous.by, append.by, EDGE.ww, reason)
    }
    previous = append
  }
  const [last, next] = neighbours(orderedAppends)
  for (const { by, elements } of externalReads) {
    const before = last[elements.length]
    const after = next[elements.length]
    if (before !== undefined) graph.add(before.by, by, EDGE.wr, { key, element: before.element })
    // A read of only some of a transaction's appends is already reported as G1b.
    if (after === undefined || after.by === by || after.by === before?.by) continue
    graph.add(by, after.by, EDGE.rw, { key, element: after.element })
  }
}

/** Returns, for each prefix length, the last valid append in the prefix and the first after it. */
function neighbours(
  orderedAppends: List['orderedAppends']
): readonly [List['orderedAppends'], List['orderedAppends']] {
  const last: List['orderedAppends'] = [undefined]
  for (const [i, append] of orderedAppends.entries()) last.push(append ?? last[i])
  const next: List['orderedAppends'] = [undefined]
  for (const [i, append] of orderedAppends.toReversed().entries()) next.push(append ?? next[i])
  return [last, next.reverse()]
}

/**
 * Lists only grow, so committed appends that were never read follow all appends that were read.
 * Their order among themselves is unknown.
 */
function linkUnseen(graph: DependencyGraph, list: List, happened: readonly boolean[]): void {
  const { key, appends, externalReads, orderedAppends } = list
  const last = orderedAppends.findLast((append) => append !== undefined)
  const unseen = new Map<number, { readonly lost: boolean; readonly reason: EdgeReason }>()
  for (const { by, seen, lost, element } of appends.values()) {
    if (seen || happened[by] !== true || by === last?.by || unseen.has(by)) continue
    unseen.set(by, { lost, reason: { key, element } })
  }
  if (unseen.size === 0) return
  const lastAt = orderedAppends.lastIndexOf(last)
  const readers = new Set(
    externalReads.filter(({ elements }) => elements.length > lastAt).map(({ by }) => by)
  )
  // One hub per edge kind leads to the transactions that only append. One transaction that both
  // reads the whole list and appends represents all such, because two already form a lost update.
  const hubs = { rw: graph.addHub(), rwLost: graph.addHub() }
  const both = [...readers].find((by) => unseen.has(by))
  const known = both === undefined ? undefined : unseen.get(both)
  for (const by of readers) {
    graph.add(by, hubs.rw, EDGE.rw)
    graph.add(by, hubs.rwLost, EDGE.rwLost)
    if (both === undefined || known === undefined || by === both) continue
    graph.add(by, both, known.lost ? EDGE.rwLost : EDGE.rw, known.reason)
  }
  for (const [by, { lost, reason }] of unseen) {
    if (last !== undefined) {
      const order = { ...reason, before: last.element }
      graph.add(last.by, by, lost ? EDGE.wwLost : EDGE.ww, order)
    }
    if (!readers.has(by)) graph.add(lost ? hubs.rwLost : hubs.rw, by, EDGE.on, reason)
    else if (both !== undefined && by !== both) {
      graph.add(both, by, lost ? EDGE.rwLost : EDGE.rw, reason)
    }
  }
}

/**
 * Adds a chain of hubs, one per return time. A transaction has an edge to the hub of its return,
 * and an edge from the last hub before its call.
 */
function linkTime(
  graph: DependencyGraph,
  history: readonly Transaction[],
  happened: readonly boolean[]
): void {
  const events: { readonly at: number; readonly by: number; readonly isReturn: boolean }[] = []
  for (const [by, { called, returned, outcome }] of history.entries()) {
    if (happened[by] !== true) continue
    events.push({ at: called, by, isReturn: false })
    if (outcome === 'ok') events.push({ at: Number(returned), by, isReturn: true })
  }
  events.sort((a, b) => a.at - b.at || Number(a.isReturn) - Number(b.isReturn))
  let hub: { readonly node: number; readonly at: number } | undefined
  for (const { at, by, isReturn } of events) {
    if (!isReturn) {
      if (hub !== undefined) graph.add(hub.node, by, EDGE.on)
      continue
    }
    if (hub?.at !== at) {
      const node = graph.addHub()
      if (hub !== undefined) graph.add(hub.node, node, EDGE.on)
      hub = { node, at }
    }
    graph.add(by, hub.node, EDGE.time)
  }
}
