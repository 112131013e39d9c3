import type { ClusterView } from '../../base/protocol/cluster/view.ts'
import { describeTwoPhaseShare, twoPhaseShare } from '../../base/protocol/health/load.ts'
import type { NodeId } from '../../base/protocol/ids.ts'
import type { NodeLoad } from '../../base/protocol/inspection/api.ts'

/** More lines would push the state of a large cluster off the screen. */
const LISTED_NODES_MAX = 12

export interface LoadSummary {
  readonly twoPhaseShare: number | null
  /** Null for a node that is unreachable, or has just started. */
  readonly nodes: Readonly<Record<NodeId, NodeLoad | null>>
}

export function summarizeLoad({ map, loads }: ClusterView): LoadSummary {
  const members = map.nodes.filter(({ state }) => state !== 'removed')
  const nodes = Object.fromEntries(members.map(({ id }) => [id, loads?.get(id) ?? null]))
  return { twoPhaseShare: twoPhaseShare(Object.values(nodes)), nodes }
}

/** The lines for `keymesh status`, with the busiest node first. */
export function formatLoad({ nodes }: LoadSummary, name: (id: NodeId) => string): string[] {
  const sorted = Object.entries(nodes).sort(([, a], [, b]) => (b?.busy ?? -1) - (a?.busy ?? -1))
  const lines = sorted
    .slice(0, LISTED_NODES_MAX)
    .map(([id, load]) => `${name(id)} ${describe(load)}`)
  if (sorted.length > lines.length) lines.push(`${sorted.length - lines.length} more with --json`)
  return [
    `two-phase   ${describeTwoPhaseShare(Object.values(nodes))}`,
    ...lines.map((line) => `load        ${line}`)
  ]
}

function describe(load: NodeLoad | null): string {
  if (load === null) return ' unknown'
  const percent = String(Math.round(100 * load.busy)).padStart(3)
  const requests = Number(load.requests.toFixed(load.requests < 10 ? 1 : 0))
  return `${percent}% busy, ${requests} requests/s`
}
