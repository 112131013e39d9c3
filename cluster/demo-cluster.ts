import type * as Client from '../src/client/index.ts'
import { type ClusterPlan, startNode, startNodes } from './launch.ts'
import { type NodeProcess, waitForLeaders } from './nodes.ts'
import type { Sandbox } from './sandbox.ts'

const { connect, KeyMeshError } = (await import(
  new URL('../dist/client/index.js', import.meta.url).href
)) as typeof Client

export const NODES = 3
const READY_MS_MAX = 60_000

/** The cluster of both demos. It stops when the sandbox is disposed of. */
export class DemoCluster {
  /** The HTTP URL of each node. A restart replaces the last one. */
  readonly urls: string[] = []
  readonly #nodes: NodeProcess[] = []
  readonly #plan: ClusterPlan

  constructor(sandbox: Sandbox) {
    const topology = { nodes: NODES, replicas: NODES, partitions: 64 }
    this.#plan = { data: sandbox.directory, topology, httpPort: 0, p2pPort: 0 }
    sandbox.add({
      kill: (signal) => this.#nodes.forEach((node) => void node.kill(signal)),
      exited: () => Promise.all(this.#nodes.map((node) => node.exited()))
    })
  }

  async start(): Promise<this> {
    this.urls.push(...(await startNodes(this.#plan, this.#nodes, READY_MS_MAX)))
    for (const url of this.urls) await waitForLeaders(url, READY_MS_MAX)
    return this
  }

  async connect(): Promise<Client.KeyMesh> {
    return await connect({ seeds: await Promise.all(this.#nodes.map((node) => node.listening())) })
  }

  async connectThrough(node: number): Promise<Client.KeyMesh> {
    return await connect({ seeds: await (this.#nodes[node] as NodeProcess).listening() })
  }

  killLastNode(): void {
    this.#nodes.at(-1)?.kill('SIGKILL')
  }

  /** Requires `killLastNode`. */
  async restartLastNode(): Promise<void> {
    await this.#nodes.at(-1)?.exited()
    const node = startNode(this.#plan, NODES, ['--seed', (await this.#nodes[0]?.listening()) ?? ''])
    this.#nodes[NODES - 1] = node
    this.urls[NODES - 1] = await node.ready(READY_MS_MAX)
  }
}

/** Includes unknown outcomes, because all writes of the demos are idempotent. */
export function isRetryable(error: unknown): boolean {
  return error instanceof KeyMeshError && (error.retryable || error.outcome === 'unknown')
}
