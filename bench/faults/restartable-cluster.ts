import { join } from 'node:path'
import { setTimeout as wait } from 'node:timers/promises'
import { UserError } from '../../cluster/arguments.ts'
import { NodeProcess, waitForLeaders } from '../../cluster/nodes.ts'
import { freePorts } from '../../cluster/ports.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import type { ClusterStatus } from '../../src/base/protocol/inspection/api.ts'
import { partitionOf } from '../../src/base/protocol/partitioning.ts'

const READY_MS_MAX = 60_000
const SETTLED_MS_MAX = 120_000
const POLL_MS = 100

/** A cluster whose nodes can be killed and restarted at the same addresses. */
export class RestartableCluster {
  readonly partitions: number
  readonly nodes: NodeProcess[] = []
  readonly urls: string[] = []
  readonly seeds: string[] = []
  /** Node ids, in the order of the nodes. */
  readonly ids: string[] = []
  readonly #sandbox: Sandbox
  readonly #directory: string
  readonly #args: (readonly string[])[] = []

  private constructor(sandbox: Sandbox, name: string, partitions: number) {
    this.#sandbox = sandbox
    this.#directory = join(sandbox.directory, name)
    this.partitions = partitions
  }

  /** `name` is its subdirectory in the directory of the run. */
  static async form(
    sandbox: Sandbox,
    name: string,
    shape: { readonly nodes: number; readonly partitions: number }
  ): Promise<RestartableCluster> {
    const cluster = new RestartableCluster(sandbox, name, shape.partitions)
    const ports = await freePorts(2 * shape.nodes)
    const listen = (i: number): string => `/ip4/127.0.0.1/tcp/${ports[2 * i]}`
    const forming = ['--bootstrap', '--expect', String(shape.nodes)]
    forming.push('--partitions', String(shape.partitions))
    for (let i = 0; i < shape.nodes; i++) {
      const data = join(cluster.#directory, `node-${i + 1}`)
      const own = ['--data', data, '--listen', listen(i), '--http', `127.0.0.1:${ports[2 * i + 1]}`]
      const seeds = Array.from({ length: shape.nodes }, (_, other) => other)
        .filter((other) => other !== i)
        .flatMap((other) => ['--seed', listen(other)])
      cluster.#args.push([...own, ...seeds, ...(i === 0 ? forming : [])])
      cluster.#start(i)
    }
    cluster.urls.push(...(await Promise.all(cluster.nodes.map((node) => node.ready(READY_MS_MAX)))))
    cluster.seeds.push(...(await Promise.all(cluster.nodes.map((node) => node.listening()))))
    cluster.ids.push(...cluster.seeds.map((seed) => seed.split('/p2p/')[1] ?? ''))
    for (const url of cluster.urls) await waitForLeaders(url, READY_MS_MAX)
    if (!(await cluster.#isBalanced(0))) throw new UserError('the leaders did not become balanced')
    return cluster
  }

  get pids(): number[] {
    return this.nodes.map(({ pid }) => pid)
  }

  get dataDirectories(): string[] {
    return this.nodes.map((_, i) => join(this.#directory, `node-${i + 1}`))
  }

  /** Starts one more node, and returns its id as soon as it listens. */
  async addNode(): Promise<string> {
    const i = this.nodes.length
    const own = ['--listen', '/ip4/127.0.0.1/tcp/0', '--http', '127.0.0.1:0']
    const seeds = this.seeds.flatMap((seed) => ['--seed', seed])
    this.#args.push(['--data', join(this.#directory, `node-${i + 1}`), ...own, ...seeds])
    this.#start(i)
    return (await this.#at(i).listening()).split('/p2p/')[1] ?? ''
  }

  /** The cluster status that node `i` reports. */
  async status(i: number): Promise<ClusterStatus> {
    const response = await fetch(`${this.urls[i]}/v1/cluster`)
    if (!response.ok) throw new UserError(`node ${i + 1} answered ${response.status}`)
    return (await response.json()) as ClusterStatus
  }

  /** The partitions node `i` leads. */
  led(status: ClusterStatus, i: number): number[] {
    const mine = status.partitions.filter(({ leader }) => leader === this.ids[i])
    return mine.map(({ partition }) => partition)
  }

  /** A running node other than `i`. */
  other(i: number): number {
    const found = this.nodes.findIndex(({ exitStatus }, j) => j !== i && exitStatus === undefined)
    if (found < 0) throw new UserError('no node is left')
    return found
  }

  /**
   * Restarts node `i`. Returns the milliseconds until it is ready, and until it leads 90 % as many
   * partitions as at first (null if that takes over two minutes).
   */
  async restart(i: number): Promise<{ readyMs: number; leadersBackMs: number | null }> {
    const began = performance.now()
    await this.startAgain(i)
    const readyMs = performance.now() - began
    const isBalanced = await this.#isBalanced(i)
    return { readyMs, leadersBackMs: isBalanced ? performance.now() - began : null }
  }

  /** Restarts node `i` and waits until it is ready. */
  async startAgain(i: number): Promise<void> {
    this.#start(i)
    await this.#at(i).ready(READY_MS_MAX)
  }

  /** Stops all nodes gracefully. */
  async stop(): Promise<void> {
    for (const node of this.nodes) node.kill('SIGTERM')
    await Promise.all(this.nodes.map((node) => node.exited()))
  }

  /** Waits until each partition is led by the first of its replicas, as node `i` sees it. */
  async #isBalanced(i: number): Promise<boolean> {
    const end = performance.now() + SETTLED_MS_MAX
    while (performance.now() < end) {
      const { partitions } = await this.status(i)
      if (partitions.every(({ leader, replicas }) => leader === replicas[0]?.node)) return true
      await wait(POLL_MS)
    }
    return false
  }

  #start(i: number): void {
    const logFile = join(this.#directory, `node-${i + 1}.log`)
    this.nodes[i] = this.#sandbox.add(new NodeProcess(this.#args[i] ?? [], logFile))
  }

  #at(i: number): NodeProcess {
    const node = this.nodes[i]
    if (node === undefined) throw new UserError(`there is no node ${i + 1}`)
    return node
  }
}

/** A key of each partition. */
export function keyOfEach(partitions: number): string[] {
  const found = new Map<number, string>()
  for (let i = 0; found.size < partitions; i++) {
    const key = `fault/${i}`
    const partition = partitionOf(Buffer.from(key), partitions)
    if (!found.has(partition)) found.set(partition, key)
  }
  return Array.from({ length: partitions }, (_, partition) => found.get(partition) ?? '')
}
