import { freePorts } from '../../../cluster/ports.ts'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import type { NodeSandbox } from '../../support/processes/harness.ts'

export type RedisPorts = readonly [number, number, number]

export interface RedisNodes {
  readonly cluster: ProcessCluster
  /** The Redis port of each node. A node keeps it when it restarts. */
  readonly ports: RedisPorts
}

export async function startRedisNodes(
  sandbox: NodeSandbox,
  partitions: number
): Promise<RedisNodes> {
  const ports = (await freePorts(3)) as [number, number, number]
  const portsOf = (i: number) => ({ redis: ports[i] ?? 0 })
  return { cluster: await sandbox.cluster({ partitions, portsOf }).start(), ports }
}

/** Returns the ports, beginning with that of the leader of partition 0. */
export async function leaderFirst({ cluster, ports }: RedisNodes): Promise<RedisPorts> {
  const { partitions } = await cluster.status(0)
  const leader = ports[cluster.ids.indexOf(partitions[0]?.leader ?? '')]
  if (leader === undefined) return await leaderFirst({ cluster, ports })
  const [second = 0, third = 0] = ports.filter((port) => port !== leader)
  return [leader, second, third]
}
