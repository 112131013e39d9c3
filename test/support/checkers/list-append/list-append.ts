import type { Anomaly, AnomalyKind, Cyclic, Shape } from './anomaly.ts'
import { CycleSearch, components } from './cycles.ts'
import { type DependencyGraph, dependencies, EDGE, type EdgeReason } from './dependency-graph.ts'
import { Lists } from './lists.ts'
import { describeTransaction, type Transaction } from './transactions.ts'

/** Limits the size of the report for a badly broken history. */
const CYCLES_MAX = 50

const ORDER = EDGE.ww | EDGE.wwLost
const MISSED = EDGE.rw | EDGE.rwLost

/**
 * The edge sets to search, from the most basic anomaly to the most subtle. Lost appends are
 * reported separately, so the real-time searches omit their edges.
 */
const EDGE_SETS: readonly number[] = [
  ORDER,
  ORDER | EDGE.wr,
  ORDER | EDGE.wr | MISSED,
  EDGE.time | EDGE.ww,
  EDGE.time | EDGE.ww | EDGE.wr,
  EDGE.time | EDGE.ww | EDGE.wr | EDGE.rw
]

/** A dependency between two transactions. */
interface Link {
  readonly from: number
  readonly to: number
  readonly kind: number
  readonly reason: EdgeReason | undefined
}

/**
 * Checks transactions on lists for strict serializability, following Elle (Kingsbury and Alvaro,
 * arXiv 2003.10554). Elements are unique and lists only grow, so reads reveal the order of appends.
 * That order, the reads and real time define a dependency graph, and a valid serial order exists
 * exactly if the graph is acyclic. The cost is linear in the size of the history.
 *
 * Single-key operations count as one-step transactions, so their linearizability is checked too.
 */
export function checkListAppend(history: readonly Transaction[]): Anomaly[] {
  const { anomalies, happened, byKey } = new Lists(history)
  const graph = dependencies(history, happened, byKey.values())
  return [...anomalies, ...cyclesOf(graph, history)]
}

function cyclesOf(graph: DependencyGraph, history: readonly Transaction[]): Anomaly[] {
  const found: Anomaly[] = []
  if (components(graph, EDGE_SETS.reduce((all, edgeSet) => all | edgeSet) | EDGE.on).length === 0)
    return []
  const search = new CycleSearch(graph)
  /** Nodes of components that already have a reported cycle. */
  const reportedNodes = new Set<number>()
  for (const kinds of EDGE_SETS) {
    for (const component of components(graph, kinds | EDGE.on)) {
      if (component.some((node) => reportedNodes.has(node))) continue
      for (const node of component) reportedNodes.add(node)
      const edges = search.shortest(component, kinds, kinds & MISSED)
      found.push(describeCycle(linksOf(graph, edges), history))
      if (found.length === CYCLES_MAX) return found
    }
  }
  return found
}

/** Collapses each path through hubs into one link. */
function linksOf(graph: DependencyGraph, edges: readonly number[]): Link[] {
  const links: Link[] = []
  let first: number | undefined
  for (const edge of edges) {
    first ??= edge
    const to = graph.to[edge] as number
    if (to >= graph.transactions) continue
    const [from, kind] = [graph.from[first] as number, graph.kinds[first] as number]
    links.push({ from, to, kind, reason: graph.reasons[edge] })
    first = undefined
  }
  return links
}

function describeCycle(links: readonly Link[], history: readonly Transaction[]): Anomaly {
  const shape = shapeOf(links)
  const kind = kindOf(links, shape)
  const name = (by: number): string => describeTransaction(history[by] as Transaction)
  const lines = links.map((link) => `  ${name(link.from)} ${describeEdge(link, name(link.to))}`)
  return {
    kind,
    ...(shape === undefined ? {} : { shape }),
    transactions: links.map(({ from }) => history[from] as Transaction),
    message: [`${kind}${shape === undefined ? '' : `, ${shape}`}:`, ...lines].join('\n')
  }
}

function describeEdge({ kind, reason }: Link, other: string): string {
  if (reason === undefined) return `returned before ${other} was called`
  const { key, element, before } = reason
  if (kind === EDGE.wr) return `appended ${element} to ${key}, and ${other} saw it`
  if ((kind & MISSED) !== 0) return `read ${key} without ${element}, which ${other} appended`
  return `appended ${before} to ${key} before ${element}, which ${other} appended`
}

function kindOf(links: readonly Link[], shape: Shape | undefined): AnomalyKind {
  const count = (kinds: number): number => links.filter(({ kind }) => (kind & kinds) !== 0).length
  const missed = count(MISSED)
  let kind: Cyclic = missed === 0 ? 'G0' : missed === 1 ? 'G-single' : 'G2-item'
  if (missed === 0 && count(EDGE.wr) > 0) kind = 'G1c'
  // In a lost update, all rw edges but one can be replaced by ww edges.
  if (shape === 'lost update') kind = 'G-single'
  return count(EDGE.time) > 0 ? `${kind}-realtime` : kind
}

function shapeOf(links: readonly Link[]): Shape | undefined {
  const pattern = links.map(({ kind }) => letterOf(kind)).join('')
  const keys = new Set(links.map(({ reason }) => reason?.key))
  if (/^[mw]*m[mw]*$/.test(pattern) && keys.size === 1) return 'lost update'
  if (pattern === 'mm') return 'write skew'
  if (/^(mrmr|rmrm)$/.test(pattern) && keys.size === 2) return 'long fork'
  if (/^(mt|tm)$/.test(pattern)) return 'stale read'
  return /^(trm|rmt|mtr)$/.test(pattern) ? 'causal reverse' : undefined
}

/** `w`: ww, `r`: wr, `m`: rw (missed), `t`: real time. */
function letterOf(kind: number): 'w' | 'r' | 'm' | 't' {
  if ((kind & ORDER) !== 0) return 'w'
  if ((kind & MISSED) !== 0) return 'm'
  return kind === EDGE.wr ? 'r' : 't'
}
