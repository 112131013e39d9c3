import type {
  ClusterLoad,
  ClusterStatus,
  NodeStats,
  NodeStatus
} from '../../../base/protocol/inspection/api.ts'
import { UserText } from '../components/user-text.tsx'
import { useSession } from '../connection/session.ts'
import { duration } from '../text/format.ts'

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
export function NodeDetails({ node, stats }: { node: NodeStatus; stats: NodeStats | undefined }) {
  const { now } = useSession()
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
      {stats && (
        <li>
          Version {stats.release}, running for {duration(now - stats.startedAt, 1)}
        </li>
      )}
    </ul>
  )
}
