import type { ClusterStatus, Identity, NodeStatus } from '../../../base/protocol/inspection/api.ts'

export type NameOf = (node: string) => string

export const NATURAL = new Intl.Collator('en', { numeric: true })

/** The end of the id, as `keymesh status` shows it. */
export const shortId = (id: string): string => id.slice(-8)

export const membersOf = ({ nodes }: ClusterStatus): NodeStatus[] =>
  nodes.filter(({ state }) => state !== 'removed')

export const downNodes = (cluster: ClusterStatus): NodeStatus[] =>
  membersOf(cluster).filter(({ reachable }) => !reachable)

export function sortedMembers(cluster: ClusterStatus, nameOf: NameOf): NodeStatus[] {
  return membersOf(cluster).sort(
    (a, b) => NATURAL.compare(a.zone, b.zone) || NATURAL.compare(nameOf(a.id), nameOf(b.id))
  )
}

/** Prefers an address that other machines can dial. */
export function seedOf({ addresses }: Pick<NodeStatus, 'addresses'>): string {
  const address =
    addresses.find((each) => !/^\/ip4\/127\.|^\/ip6\/::1\//.test(each)) ?? addresses[0]
  return address?.replace(/\/p2p\/.*/, '') ?? ''
}

/**
 * Chooses a display name for each node: its host if that is unique, else its HTTP address if that
 * is unique, else its libp2p address, which tells the processes of one machine apart.
 */
export function nodeNames(cluster: ClusterStatus | undefined, identity?: Identity): NameOf {
  const endpoints = identity?.endpoints.map(({ node, http }) => ({ id: node, http, addresses: [] }))
  const nodes = cluster === undefined ? (endpoints ?? []) : cluster.nodes
  // A removed node keeps its name, unless a member now has the same.
  const isRival = nodes.map((node) => !('state' in node && node.state === 'removed'))
  const hosts = nodes.map((node) => {
    const [, protocol = '', host = ''] = seedOf(node).split('/')
    return protocol.startsWith('dns') ? host.replace(/\..*/, '') : host.replace(/^127\..*/, '')
  })
  const authorities = nodes.map(({ http }) => http.replace(/^\w+:\/\//, ''))
  const peers = nodes.map((node, i) => {
    const [, , host, , port] = seedOf(node).split('/')
    return port === undefined ? '' : `${hosts[i] || host}:${port}`
  })
  const unique = (names: string[], i: number): string | undefined =>
    names.some((name, j) => name === names[i] && j !== i && isRival[j]) ? undefined : names[i]
  const names = new Map(
    nodes.map(({ id }, i) => [id, unique(hosts, i) || unique(authorities, i) || unique(peers, i)])
  )
  return (id) => names.get(id) || shortId(id)
}

/** Says why a page has left the node `id`. Returns undefined once that node is up again. */
export function fateOf(
  id: string,
  identity: Identity,
  cluster?: ClusterStatus
): string | undefined {
  if (!identity.endpoints.some(({ node }) => node === id)) return 'was removed from the cluster'
  const isUp = cluster?.nodes.some((node) => node.id === id && node.reachable)
  return isUp ? undefined : 'stopped responding'
}

export function stateOf(node: NodeStatus): { tone: 'ok' | 'warn' | 'bad' | 'busy'; label: string } {
  if (!node.reachable) return { tone: 'bad', label: 'down' }
  if (node.stalled) return { tone: 'bad', label: 'disk stalled' }
  if (node.discarded) return { tone: 'warn', label: 'data discarded' }
  if (node.unlinked !== undefined) return { tone: 'warn', label: 'link broken' }
  if (node.losesPackets) return { tone: 'warn', label: 'loses packets' }
  if (node.state === 'draining' && node.replicas === 0) return { tone: 'ok', label: 'drained' }
  if (node.state !== 'up') return { tone: 'busy', label: node.state }
  if (node.disk === 'ok' && node.slowSyncMs) return { tone: 'warn', label: 'disk slow' }
  return node.disk === 'ok'
    ? { tone: 'ok', label: node.spare ? 'spare' : 'up' }
    : { tone: 'warn', label: `disk ${node.disk}` }
}
