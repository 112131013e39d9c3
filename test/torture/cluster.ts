import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as wait } from 'node:timers/promises'
import type { Endpoints, Network } from '../../cluster/network.ts'
import { type ExitStatus, NodeProcess } from '../../cluster/nodes.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import type { ClusterStatus } from '../../src/base/protocol/inspection/api.ts'
import type { NewSettings } from '../../src/base/protocol/settings/table.ts'

export interface Topology {
  readonly nodes: number
  readonly replicas: number
  readonly partitions: number
}

export interface TortureClusterOptions<N extends Endpoints = Network> extends Topology {
  readonly sandbox: Sandbox
  /** Holds the data directory and the log of each node. */
  readonly directory: string
  readonly network: N
  /** Added to the environment of every node. */
  readonly environment?: Readonly<Record<string, string>>
  /**
   * The file URL of another build's `bin/keymesh.js`, which the initial nodes run until `update`.
   */
  readonly initialProgram?: string | undefined
}

const READY_MS_MAX = 120_000
/** Recovery normally takes seconds; the limit allows for a busy machine. */
const HEALTHY_MS_MAX = 180_000
const POLL_MS = 100
/** Number of log lines quoted after an unexpected exit. */
const LOG_TAIL_LINES = 6

const CLUSTER_KEY = '7a'.repeat(32)
const TOKEN = 'torture'
/** Sent with every HTTP request. */
export const HTTP_HEADERS = `authorization: Bearer ${TOKEN}\r\n`

export interface IncarnationOptions {
  /** Index of the network endpoint. The index after the last node's is spare. */
  readonly endpoint: number
  readonly data: string
  /** Name of the log file. */
  readonly name: string
  /** Index of the node, or -1 for an extra process. */
  readonly node: number
  /** Bootstraps a separate cluster. */
  readonly isStandalone?: true
}

/** One process of a node, from start to exit. */
interface Incarnation {
  readonly node: number
  readonly process: NodeProcess
  /** The allowed exit statuses; undefined if the process must keep running. */
  expected: readonly ExitStatus[] | undefined
}

export class TortureCluster<N extends Endpoints = Network> {
  readonly options: TortureClusterOptions<N>
  /** The nodes that `killOne` and `ExtraNode` leave running. */
  readonly spared = new Set<number>()
  #forgotten = 0
  readonly #corruptedLogs = new Set<string>()
  readonly #incarnations: Incarnation[] = []
  readonly #current: Incarnation[] = []
  readonly #paused = new Set<Incarnation>()
  /** The nodes that still run `initialProgram`. */
  readonly #outdated: Set<number>
  readonly #tokenFile: string

  constructor(options: TortureClusterOptions<N>) {
    this.options = options
    this.#outdated = new Set(this.all)
    this.#tokenFile = join(options.directory, 'token')
  }

  static readonly clusterKey = CLUSTER_KEY
  static readonly token = TOKEN

  /** Starts all nodes on empty directories; resolves when all are ready. */
  async bootstrap(): Promise<void> {
    writeFileSync(this.#tokenFile, TOKEN)
    for (const node of this.all) this.start(node)
    await Promise.all(this.all.map((node) => this.at(node).ready(READY_MS_MAX)))
  }

  /** The initial nodes, and those that `start` has added. */
  get all(): number[] {
    const length = Math.max(this.options.nodes - this.#forgotten, this.#current.length)
    return Array.from({ length }, (_, node) => node)
  }

  get killable(): number[] {
    return this.all.filter((node) => !this.spared.has(node))
  }

  /** The nodes whose process is running. */
  get alive(): number[] {
    return this.all.filter((node) => this.#current[node]?.process.exitStatus === undefined)
  }

  get pids(): number[] {
    return this.#current.map(({ process }) => process.pid)
  }

  at(node: number): NodeProcess {
    const incarnation = this.#current[node]
    if (incarnation === undefined) throw new Error(`node ${node} was never started`)
    return incarnation.process
  }

  data(node: number): string {
    return join(this.options.directory, `node-${node}`)
  }

  url(node: number): string {
    return `http://${this.options.network.endpoint(node).http}`
  }

  /** Multiaddrs without peer ids. */
  get seeds(): string[] {
    return this.all.map((node) => this.options.network.endpoint(node).announce)
  }

  /** Starts `node` at its fixed address. */
  start(node: number, data = this.data(node)): NodeProcess {
    return this.startAs({ endpoint: node, data, name: `node-${node}`, node })
  }

  startAs(incarnation: IncarnationOptions): NodeProcess {
    const { nodes, network, sandbox, directory } = this.options
    const { listen, announce, http, redis, launcher } = network.endpoint(incarnation.endpoint)
    const args = [
      '--data',
      incarnation.data,
      '--listen',
      listen,
      '--announce',
      announce,
      '--http',
      http
    ]
    args.push('--http-token-file', this.#tokenFile)
    if (redis !== undefined) args.push('--redis', redis)
    if (incarnation.isStandalone === true) args.push('--bootstrap', '--partitions', '1')
    else {
      for (let other = 0; other < nodes; other++) {
        if (other !== incarnation.endpoint) args.push('--seed', network.endpoint(other).announce)
      }
    }
    if (incarnation.node === 0) args.push(...this.#bootstrapArgs())
    const log = join(directory, `${incarnation.name}.log`)
    const program = this.#outdated.has(incarnation.node) && this.options.initialProgram
    const environment = {
      ...this.options.environment,
      ...(program && { MEMBER_PROGRAM: program }),
      KEYMESH_CLUSTER_KEY: CLUSTER_KEY
    }
    const process = new NodeProcess(args, log, { environment, launcher })
    // A paused node would not handle SIGTERM.
    sandbox.add({ kill: () => process.kill('SIGKILL'), exited: () => process.exited() })
    const started = { node: incarnation.node, process, expected: undefined }
    this.#incarnations.push(started)
    if (incarnation.node >= 0) this.#current[incarnation.node] = started
    return process
  }

  /** Allows the process to exit with one of these statuses. */
  allowExit(process: NodeProcess, ...statuses: readonly ExitStatus[]): void {
    for (const incarnation of this.#incarnations)
      if (incarnation.process === process) incarnation.expected = statuses
  }

  /** Resolves when the nodes have exited. */
  async kill(...nodes: readonly number[]): Promise<void> {
    await this.#signal(nodes, 'SIGKILL', 'SIGKILL')
  }

  /** Stops the nodes as a service manager does. Any exit status but 0 is unexpected. */
  stop(...nodes: readonly number[]): Promise<ExitStatus[]> {
    return this.#signal(nodes, 'SIGTERM', 0)
  }

  /** Stops `node`, and starts the current build on its data. */
  async update(node: number): Promise<void> {
    await this.stop(node)
    this.#outdated.delete(node)
    this.start(node)
  }

  pause(...nodes: readonly number[]): void {
    for (const node of nodes) {
      this.at(node).kill('SIGSTOP')
      this.#paused.add(this.#current[node] as Incarnation)
    }
  }

  resume(): void {
    for (const { process } of this.#paused) process.kill('SIGCONT')
    this.#paused.clear()
  }

  /** Resumes paused nodes, heals the network and restarts stopped nodes. */
  heal(): void {
    this.resume()
    this.options.network.heal()
    const alive = new Set(this.alive)
    for (const node of this.all) if (!alive.has(node)) this.start(node)
  }

  /** Returns the cluster status that `node` reports, or undefined if the request fails. */
  async status(node: number): Promise<ClusterStatus | undefined> {
    try {
      const answer = await this.#request(node, '/v1/cluster')
      return answer.ok ? ((await answer.json()) as ClusterStatus) : undefined
    } catch {
      // The node is down or too slow.
      return undefined
    }
  }

  /** Requests the removal of node `id` and ignores the outcome. */
  async remove(id: string): Promise<void> {
    const [node = 0] = this.alive
    try {
      await (await this.#request(node, `/v1/cluster/nodes/${id}`, 'DELETE')).text()
    } catch {
      // The caller retries until the node is removed.
    }
  }

  /** Call when the last node has left the cluster for good. */
  forgetLast(): void {
    this.#current.pop()
    this.#forgotten++
  }

  /** Returns false if the settings may not have been stored. */
  async changeSettings(settings: NewSettings): Promise<boolean> {
    const [node = 0] = this.alive
    try {
      const answer = await this.#request(node, '/v1/cluster', 'PATCH', settings)
      await answer.text()
      return answer.ok
    } catch {
      // The node is down or too slow.
      return false
    }
  }

  /** Returns the metrics text of `node`, or undefined if the request fails. */
  async metrics(node: number): Promise<string | undefined> {
    try {
      const answer = await this.#request(node, '/metrics')
      return answer.ok ? await answer.text() : undefined
    } catch {
      // The node is down or too slow.
      return undefined
    }
  }

  /** Returns the peer ids, with '' for a node that exited before it listened. */
  ids(): Promise<string[]> {
    const addresses = this.all.map((node) => this.at(node).listening())
    return Promise.all(
      addresses.map((address) =>
        address.then((known) => known.split('/p2p/')[1] ?? '').catch(() => '')
      )
    )
  }

  /**
   * Waits until every node is ready and sees a healthy cluster. Returns the problems on failure.
   */
  async waitUntilHealthy(): Promise<string | undefined> {
    const end = performance.now() + HEALTHY_MS_MAX
    for (;;) {
      const ids = new Set(await this.ids())
      const problems = (
        await Promise.all(this.all.map((node) => this.#checkNode(node, ids)))
      ).flat()
      if (problems.length === 0) return undefined
      if (performance.now() > end) return `after ${HEALTHY_MS_MAX} ms ${problems.join('; ')}`
      if (this.unexpectedExits().length > 0) return problems.join('; ')
      await wait(POLL_MS)
    }
  }

  /** Describes each process that exited with a status that was not allowed. */
  unexpectedExits(): string[] {
    return this.#incarnations.flatMap(({ node, process, expected }) => {
      const { exitStatus } = process
      if (exitStatus === undefined || expected?.includes(exitStatus) === true) return []
      const lines = process.log.trim().split('\n').slice(-LOG_TAIL_LINES)
      return [`node ${node} exited with ${exitStatus}:\n${lines.join('\n')}`]
    })
  }

  /** Expects the node of `process` to find damaged replicas, because its state was corrupted. */
  allowDamage({ logFile }: NodeProcess): void {
    this.#corruptedLogs.add(logFile)
  }

  /** Returns the log lines that report an internal error or an unexpected damaged replica. */
  loggedErrors(): string[] {
    return this.logLines(
      (line, file) =>
        /"msg":"(request failed|fault)"/.test(line) ||
        (line.includes('"msg":"replica damaged"') && !this.#corruptedLogs.has(file))
    )
  }

  /** Returns the selected lines of the logs of all processes. */
  logLines(isSelected: (line: string, file: string) => boolean): string[] {
    const names = new Set(this.#incarnations.map(({ process }) => process.logFile))
    return [...names].flatMap((file) =>
      readFileSync(file, 'utf8')
        .split('\n')
        .filter((line) => isSelected(line, file))
    )
  }

  /** Kills all processes and closes the network. */
  async end(): Promise<void> {
    const processes = this.#incarnations.map(({ process }) => process)
    for (const process of processes) {
      this.allowExit(process, 'SIGKILL', process.exitStatus ?? 0)
      process.kill('SIGKILL')
    }
    await Promise.all(processes.map((process) => process.exited()))
    this.options.network.close()
  }

  #signal(
    nodes: readonly number[],
    signal: NodeJS.Signals,
    expected: ExitStatus
  ): Promise<ExitStatus[]> {
    const processes = nodes.map((node) => this.at(node))
    for (const process of processes) {
      this.allowExit(process, expected)
      process.kill(signal)
    }
    return Promise.all(processes.map((process) => process.exited()))
  }

  async #checkNode(node: number, ids: ReadonlySet<string>): Promise<string[]> {
    const process = this.at(node)
    if (process.exitStatus !== undefined) return [`node ${node} exited with ${process.exitStatus}`]
    try {
      const ready = await this.#request(node, '/readyz')
      if (!ready.ok) return [`node ${node} is not ready: ${await ready.text()}`]
    } catch (error) {
      return [`node ${node} does not answer: ${String(error)}`]
    }
    const status = await this.status(node)
    const members = (status?.nodes ?? []).filter(({ id }) => ids.has(id))
    const down = members.filter(({ state }) => state !== 'up').length
    const leaderless = (status?.partitions ?? []).filter(({ leader }) => leader === null).length
    if (status === undefined) return [`node ${node} does not report the cluster status`]
    if (down > 0) return [`node ${node} sees ${down} nodes that are not up`]
    return leaderless > 0 ? [`node ${node} knows no leader of ${leaderless} partitions`] : []
  }

  #bootstrapArgs(): string[] {
    const { nodes, replicas, partitions } = this.options
    const bootstrapArgs = ['--bootstrap', '--expect', String(nodes), '--replicas', String(replicas)]
    return [...bootstrapArgs, '--partitions', String(partitions)]
  }

  async #request(node: number, path: string, method = 'GET', json?: object): Promise<Response> {
    const signal = AbortSignal.timeout(2_000)
    const headers = { authorization: `Bearer ${TOKEN}` }
    const body = json === undefined ? null : JSON.stringify(json)
    return await fetch(`${this.url(node)}${path}`, { method, headers, signal, body })
  }
}
