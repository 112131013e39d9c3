import { join } from 'node:path'
import { NodeProcess } from './nodes.ts'
import type { Topology } from './topology.ts'

export interface ClusterPlan {
  readonly data: string
  readonly topology: Topology
  /** The port of node 1; the other nodes use the following ports. 0 selects free ports. */
  readonly httpPort: number
  readonly p2pPort: number
  /** Without this, the Redis protocol is off. */
  readonly redisPort?: number
}

/**
 * Starts all nodes, with the first as bootstrap node and seed, and returns their HTTP URLs once
 * they are ready. Each node is added to `nodes` immediately, so the caller can abort the start.
 */
export async function startNodes(
  plan: ClusterPlan,
  nodes: NodeProcess[],
  withinMs: number
): Promise<string[]> {
  const { nodes: total, replicas, partitions } = plan.topology
  const bootstrapArgs = ['--bootstrap', '--expect', total, '--replicas', replicas]
  nodes.push(startNode(plan, 1, [...bootstrapArgs, '--partitions', partitions].map(String)))
  const seed = await nodes[0]?.listening()
  for (let number = 2; number <= total; number++) {
    nodes.push(startNode(plan, number, ['--seed', seed ?? '']))
  }
  return await Promise.all(nodes.map((node) => node.ready(withinMs)))
}

/** Nodes are numbered from 1. */
export function startNode(
  plan: ClusterPlan,
  number: number,
  extraArgs: readonly string[]
): NodeProcess {
  const portFrom = (first: number): number => (first === 0 ? 0 : first + number - 1)
  const args = ['--data', join(plan.data, `node-${number}`)]
  args.push('--listen', `/ip4/127.0.0.1/tcp/${portFrom(plan.p2pPort)}`)
  args.push('--http', `127.0.0.1:${portFrom(plan.httpPort)}`, ...extraArgs)
  if (plan.redisPort !== undefined) args.push('--redis', String(portFrom(plan.redisPort)))
  // Fail immediately if a port is in use.
  const environment = { KEYMESH_START_TIMEOUT: '0s' }
  return new NodeProcess(args, join(plan.data, `node-${number}.log`), { environment })
}

/** Sends SIGTERM to all nodes and waits until they have exited. */
export async function stopNodes(nodes: readonly NodeProcess[]): Promise<void> {
  for (const node of nodes) node.kill('SIGTERM')
  await Promise.all(nodes.map((node) => node.exited()))
}
