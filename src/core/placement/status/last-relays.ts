import type { ClusterChange } from '../../../base/protocol/cluster/operation.ts'
import type { ClusterView } from '../../../base/protocol/cluster/view.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { Majorities } from './majorities.ts'

/** Two nodes without a link. */
export type BrokenLink = readonly [NodeId, NodeId]

/**
 * The broken links that would have no relay without the nodes `gone`. A node that is being removed
 * may exit at any moment, so it is neither a relay nor in need of one.
 */
export function linksThatNeed(view: ClusterView, gone: ReadonlySet<NodeId>): readonly BrokenLink[] {
  const majorities = new Majorities(view)
  const running = view.map.nodes.filter(
    ({ id, state }) => state !== 'removed' && majorities.isReachable(id)
  )
  const leaving = running.flatMap(({ id }) => (gone.has(id) ? [id] : []))
  const staying = running.flatMap(({ id, state }) =>
    gone.has(id) || state === 'removing' ? [] : [id]
  )
  return staying.flatMap((a, i) =>
    staying.slice(i + 1).flatMap((b) => {
      const relays = (node: NodeId): boolean =>
        majorities.areLinked(a, node) && majorities.areLinked(node, b)
      const isCutOff = !majorities.areLinked(a, b) && leaving.some(relays) && !staying.some(relays)
      return isCutOff ? [[a, b] as const] : []
    })
  )
}

/** Why a drain or a removal must not begin, if its node is the last relay of a broken link. */
export function relayRefusal(view: ClusterView, change: ClusterChange): string | undefined {
  if (change.type !== 'drain' && change.type !== 'remove') return undefined
  const state = view.map.nodes.find(({ id }) => id === change.node)?.state
  if (state === 'removing' || (state === 'draining' && change.type === 'drain')) return undefined
  const [link] = linksThatNeed(view, new Set([change.node]))
  if (link === undefined) return undefined
  return (
    `node ${change.node} is the last relay between ${link.join(' and ')}, which have no link; ` +
    'repair that link first, or add a node that reaches both'
  )
}
