import { execFile } from 'node:child_process'
import { join } from 'node:path'
import process from 'node:process'
import { setTimeout as wait } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import type { ClusterStatus } from '../src/base/protocol/inspection/api.ts'
import { NodeProcess, waitForLeaders } from './nodes.ts'
import { freePorts } from './ports.ts'

/** Stores the data of the nodes, and stops those that are still running at the end. */
export interface NodeOwner {
  readonly directory: string
  add(node: NodeProcess): NodeProcess
}

/** 0 selects a free port, and another one after each restart. */
export interface Ports {
  readonly p2p?: number
  readonly http?: number
  /** Without this, the Redis protocol is off. */
  readonly redis?: number
  /** The port of a proxy at which others reach `p2p`. */
  readonly announced?: number
}

export interface ClusterOptions {
  readonly partitions: number
  /** Default: 3. */
  readonly nodes?: number
  /** Default: 3, or the number of nodes if that is smaller. */
  readonly replicas?: number
  /** The least number of Raft logs. Default: that of the product. */
  readonly logs?: number
  /** The cluster's subdirectory in the directory of its owner. */
  readonly name?: string
  /** The number in the name of each node's directory. Default: 1, 2 and so on. */
  readonly numbers?: readonly number[]
  /** The loopback address of libp2p. Default: 127.0.0.1. */
  readonly host?: string
  readonly portsOf?: (node: number) => Ports
  /** Further arguments of `keymesh start`. */
  readonly args?: readonly string[]
  readonly environment?: Readonly<Record<string, string>>
  /** The file URL of another build's `bin/keymesh.js`. */
  readonly program?: string
  /** The URL of a module that each node imports before the program. */
  readonly preload?: string
  /** A command prefix for each node, such as `prlimit`. */
  readonly launcher?: readonly string[]
  readonly readyMsMax?: number
}

const PROGRAM = new URL('../bin/keymesh.js', import.meta.url).href
const READY_MS_MAX = 60_000
const BALANCED_MS_MAX = 120_000
const POLL_MS = 50

/** Chooses free ports for the first `nodes` nodes, which then keep them when they restart. */
export async function fixedPorts(nodes: number): Promise<(node: number) => Ports> {
  const ports = await freePorts(2 * nodes)
  return (i) => ({ p2p: ports[2 * i] ?? 0, http: ports[2 * i + 1] ?? 0 })
}

/**
 * A cluster on loopback, with one process per node. Methods and arrays count the nodes from 0;
 * directories and messages count them from 1.
 */
export class ProcessCluster {
  /** A node is added as soon as its process exists, so `stop` can abort a start. */
  readonly nodes: NodeProcess[] = []
  /** The HTTP URL of each node. */
  readonly urls: string[] = []
  /** The libp2p address of each node. */
  readonly seeds: string[] = []
  readonly partitions: number
  readonly #owner: NodeOwner
  readonly #options: ClusterOptions
  readonly #size: number
  readonly #readyMsMax: number

  constructor(owner: NodeOwner, options: ClusterOptions) {
    this.#owner = owner
    this.#options = options
    this.#size = options.nodes ?? 3
    this.#readyMsMax = options.readyMsMax ?? READY_MS_MAX
    this.partitions = options.partitions
  }

  get pids(): number[] {
    return this.nodes.map(({ pid }) => pid)
  }

  get ids(): string[] {
    return this.seeds.map((seed) => seed.split('/p2p/')[1] ?? '')
  }

  get directories(): string[] {
    return this.nodes.map((_, i) => this.directoryOf(i))
  }

  directoryOf(i: number): string {
    const { name = '', numbers } = this.#options
    return join(this.#owner.directory, name, `node-${numbers?.[i] ?? i + 1}`)
  }

  /** Bootstraps the cluster at node 0. Resolves when all nodes know a leader of each partition. */
  async start(): Promise<this> {
    const { replicas = Math.min(3, this.#size), partitions, logs } = this.#options
    const formation = ['--expect', this.#size, '--replicas', replicas, '--partitions', partitions]
    await this.#startAll(['--bootstrap', ...formation.map(String)])
    if (logs !== undefined) await this.setLogs(logs)
    return this
  }

  /** Runs a `keymesh` command against this cluster, and resolves to its standard output. */
  async run(...args: readonly string[]): Promise<string> {
    const seeds = this.seeds.flatMap((seed) => ['--seed', seed])
    const program = fileURLToPath(this.#options.program ?? PROGRAM)
    const env = { ...process.env, ...this.#options.environment }
    const argv = [program, ...args, ...seeds]
    return (await promisify(execFile)(process.execPath, argv, { env })).stdout
  }

  async setLogs(logs: number): Promise<void> {
    await this.run('cluster', 'set', 'logs', String(logs), '--wait', '--timeout', '60s')
  }

  /** Starts one more node, and returns its id as soon as it listens. */
  async add(): Promise<string> {
    const i = this.nodes.length
    this.seeds[i] = await this.#spawn(i, await this.#seedArgs(i)).listening()
    return this.ids[i] ?? ''
  }

  async kill(i: number, signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    this.#at(i).kill(signal)
    await this.#at(i).exited()
  }

  /** Stops all nodes gracefully. */
  async stop(): Promise<void> {
    await Promise.all(this.nodes.map((_, i) => this.kill(i, 'SIGTERM')))
  }

  /** Starts node `i`, which must have exited, and waits until it is ready. */
  async restart(i: number, program = this.#options.program): Promise<void> {
    this.#spawn(i, await this.#seedArgs(i), program)
    await this.#ready(i)
  }

  /** Restarts the nodes that have exited. */
  async restartExited(): Promise<void> {
    const exited = [...this.nodes.keys()].filter((i) => this.#at(i).exitStatus !== undefined)
    if (exited.length === this.nodes.length) await this.#startAll([])
    else for (const i of exited) await this.restart(i)
  }

  /**
   * Stops node `i` as a service manager does, and starts `program` on its data. Resolves when every
   * node sees all nodes as up, so that the next one can be updated.
   */
  async update(i: number, program: string): Promise<void> {
    await this.kill(i, 'SIGTERM')
    const { exitStatus, log } = this.#at(i)
    if (exitStatus !== 0) throw new Error(`node ${i + 1} exited with ${exitStatus}:\n${log}`)
    await this.restart(i, program)
    await waitForLeaders(this.urls[i] ?? '', this.#readyMsMax)
    const areUp = ({ nodes }: ClusterStatus): boolean => nodes.every(({ state }) => state === 'up')
    for (const node of this.nodes.keys()) {
      if (await this.#waitFor(node, areUp, this.#readyMsMax)) continue
      throw new Error(`node ${node + 1} does not see all nodes as up`)
    }
  }

  /** The cluster status that node `i` reports. */
  async status(i: number): Promise<ClusterStatus> {
    const response = await fetch(`${this.urls[i]}/v1/cluster`)
    if (!response.ok) throw new Error(`node ${i + 1} answered ${response.status}`)
    return (await response.json()) as ClusterStatus
  }

  /** The partitions that node `i` leads, according to another node. */
  async ledBy(i: number): Promise<number[]> {
    const { partitions } = await this.status(this.#runningAfter(i) ?? i)
    const id = this.ids[i]
    return partitions.filter(({ leader }) => leader === id).map(({ partition }) => partition)
  }

  /** Waits until node `i` sees each partition led by its first replica. False on a timeout. */
  waitUntilBalanced(i: number): Promise<boolean> {
    const isBalanced = ({ partitions }: ClusterStatus): boolean =>
      partitions.every(({ leader, replicas }) => leader === replicas[0]?.node)
    return this.#waitFor(i, isBalanced, BALANCED_MS_MAX)
  }

  async #waitFor(
    i: number,
    holds: (status: ClusterStatus) => boolean,
    withinMs: number
  ): Promise<boolean> {
    const end = performance.now() + withinMs
    while (!holds(await this.status(i))) {
      if (performance.now() >= end) return false
      await wait(POLL_MS)
    }
    return true
  }

  async #startAll(firstArgs: readonly string[]): Promise<void> {
    const count = Math.max(this.#size, this.nodes.length)
    const seed = await this.#spawn(0, firstArgs).listening()
    for (let i = 1; i < count; i++) this.#spawn(i, ['--seed', seed])
    await Promise.all(this.nodes.map((_, i) => this.#ready(i)))
    for (const url of this.urls) await waitForLeaders(url, this.#readyMsMax)
  }

  #spawn(i: number, extraArgs: readonly string[], program = this.#options.program): NodeProcess {
    const { args = [], launcher = [], host = '127.0.0.1', portsOf, preload } = this.#options
    const { p2p = 0, http = 0, redis, announced } = portsOf?.(i) ?? {}
    const data = this.directoryOf(i)
    const own = ['--data', data, '--listen', `/ip4/${host}/tcp/${p2p}`]
    own.push('--http', `127.0.0.1:${http}`, ...args, ...extraArgs)
    if (redis !== undefined) own.push('--redis', String(redis))
    if (announced !== undefined) own.push('--announce', `127.0.0.1:${announced}`)
    const environment = { ...this.#options.environment }
    if (program !== undefined) environment.MEMBER_PROGRAM = program
    if (preload !== undefined) {
      const inherited = environment.NODE_OPTIONS ?? process.env.NODE_OPTIONS ?? ''
      environment.NODE_OPTIONS = `${inherited} --import ${preload}`
    }
    this.nodes[i] = this.#owner.add(new NodeProcess(own, `${data}.log`, { environment, launcher }))
    return this.#at(i)
  }

  async #ready(i: number): Promise<void> {
    this.urls[i] = await this.#at(i).ready(this.#readyMsMax)
    this.seeds[i] = await this.#at(i).listening()
  }

  async #seedArgs(i: number): Promise<string[]> {
    const other = this.#runningAfter(i)
    return other === undefined ? [] : ['--seed', await this.#at(other).listening()]
  }

  /** The next running node other than `i`, in cyclic order. */
  #runningAfter(i: number): number | undefined {
    const running = [...this.nodes.keys()].filter(
      (other) => other !== i && this.#at(other).exitStatus === undefined
    )
    return running.find((other) => other > i) ?? running[0]
  }

  #at(i: number): NodeProcess {
    const node = this.nodes[i]
    if (node === undefined) throw new Error(`there is no node ${i + 1}`)
    return node
  }
}
