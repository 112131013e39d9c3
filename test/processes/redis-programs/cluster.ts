import { type NodeProcess, waitForLeaders } from '../../../cluster/nodes.ts'
import { freePorts } from '../../../cluster/ports.ts'
import { NodeSandbox, READY_MS_MAX } from '../harness.ts'

interface ClusterStatus {
  readonly nodes: readonly { readonly id: string; readonly http: string }[]
  readonly partitions: readonly { readonly leader: string | null }[]
}

/**
 * Three nodes, which are identified by their Redis ports. A node keeps its port when it restarts.
 */
export class RedisCluster implements AsyncDisposable {
  readonly sandbox = new NodeSandbox()
  readonly #nodes = new Map<number, NodeProcess>()

  get ports(): [number, number, number] {
    return [...this.#nodes.keys()] as [number, number, number]
  }

  async bootstrap(partitions: number): Promise<void> {
    const [first = 0, ...others] = await freePorts(3)
    this.#spawn(first, ['--bootstrap', '--expect', '3', '--partitions', String(partitions)])
    await Promise.all(others.map((port) => this.start(port, first)))
    await waitForLeaders(await this.#httpOf(first), READY_MS_MAX)
  }

  async start(port: number, seedPort: number): Promise<void> {
    this.#spawn(port, ['--seed', await this.#at(seedPort).listening()])
    await this.#httpOf(port)
  }

  async kill(port: number): Promise<void> {
    this.#at(port).kill('SIGKILL')
    await this.#at(port).exited()
  }

  /** The node stops responding, but its connections stay open. */
  freeze(port: number): void {
    this.#at(port).kill('SIGSTOP')
  }

  /** Returns the ports, beginning with that of the leader of partition 0. */
  async leaderFirst(): Promise<[number, number, number]> {
    const urls = await Promise.all(this.ports.map((port) => this.#httpOf(port)))
    const { nodes, partitions } = (await (
      await fetch(`${urls[0]}/v1/cluster`)
    ).json()) as ClusterStatus
    const leaderUrl = nodes.find(({ id }) => id === partitions[0]?.leader)?.http ?? ''
    const leader = this.ports[urls.indexOf(leaderUrl)]
    if (leader === undefined) return await this.leaderFirst()
    return this.ports.sort((a, b) => Number(b === leader) - Number(a === leader))
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.sandbox[Symbol.asyncDispose]()
  }

  #spawn(port: number, args: readonly string[]): void {
    this.#nodes.set(port, this.sandbox.start(`node-${port}`, ['--redis', String(port), ...args]))
  }

  #httpOf(port: number): Promise<string> {
    return this.#at(port).ready(READY_MS_MAX)
  }

  #at(port: number): NodeProcess {
    return this.#nodes.get(port) as NodeProcess
  }
}
