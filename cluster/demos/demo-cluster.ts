import type * as Client from '../../src/client/index.ts'
import { ProcessCluster } from '../process-cluster.ts'
import type { Sandbox } from '../sandbox.ts'

const { connect, KeyMeshError } = (await import(
  new URL('../../dist/client/index.js', import.meta.url).href
)) as typeof Client

export const NODES = 3

/** The cluster of the demos. It stops when the sandbox is disposed of. */
export function startDemoCluster(sandbox: Sandbox): Promise<ProcessCluster> {
  return new ProcessCluster(sandbox, { nodes: NODES, partitions: 64 }).start()
}

export function connectTo(seeds: readonly string[]): Promise<Client.KeyMesh> {
  return connect({ seeds: [...seeds] })
}

export function killLastNode({ nodes }: ProcessCluster): void {
  nodes.at(-1)?.kill('SIGKILL')
}

/** Requires `killLastNode`. */
export async function restartLastNode(cluster: ProcessCluster): Promise<void> {
  await cluster.nodes.at(-1)?.exited()
  await cluster.restart(NODES - 1)
}

/** Includes unknown outcomes, because all writes of the demos are idempotent. */
export function isRetryable(error: unknown): boolean {
  return error instanceof KeyMeshError && (error.retryable || error.outcome === 'unknown')
}
