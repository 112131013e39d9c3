import type {
  ClusterLoad,
  ClusterStatus,
  NodeStats,
  NodeStatus
} from '../../../base/protocol/inspection/api.ts'
import { UserText } from '../components/user-text.tsx'

const PORTS: Readonly<Record<string, string>> = {
  http: 'HTTP',
  redis: 'Redis',
  s3: 'S3',
  monitor: 'Monitoring'
}

/** The estimated bytes of each node's replicas. A partition that did not answer makes it NaN. */
export function dataSizes(
  { partitions }: ClusterStatus,
  { bytes }: ClusterLoad
): Map<string, number> {
  const sizes = new Map<string, number>()
  for (const { partition, replicas } of partitions) {
    for (const { node } of replicas)
      sizes.set(node, (sizes.get(node) ?? 0) + (bytes[partition] ?? Number.NaN))
  }
  return sizes
}

/** Only a node that answers reports its Redis and S3 ports. */
export function Addresses({ node, stats }: { node: NodeStatus; stats: NodeStats | undefined }) {
  const urls = Object.entries(stats?.urls ?? (node.http ? { http: node.http } : {}))
  const addresses = [
    ...urls.map(([name, url]) => [PORTS[name] ?? name, url] as const),
    ...node.addresses.map((address) => ['libp2p', address.replace(/\/p2p\/.*/, '')] as const)
  ]
  return (
    <ul>
      {addresses.map(([name, address]) => (
        <li>
          {name}{' '}
          <code>
            <UserText text={address} />
          </code>
        </li>
      ))}
    </ul>
  )
}
