import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as wait } from 'node:timers/promises'
import { type Ending, NodeProcess } from '../../cluster/nodes.ts'
import type { Stage } from '../../cluster/stage.ts'
import type { ClusterStatus } from '../../src/http/cluster-status.ts'
import type { Network } from './network.ts'

export interface Shape {
  readonly nodes: number
  readonly replicas: number
  readonly partitions: number
}

export interface ArenaOptions extends Shape {
  readonly stage: Stage
  /** Holds the data directory and the log of each node. */
  readonly directory: string
  readonly network: Network
}

const READY_MS_MAX = 120_000
/** Recovery normally takes seconds; the limit allows for a busy machine. */
const WHOLE_MS_MAX = 180_000
const POLL_MS = 100
/** Number of log lines quoted after an unexpected exit. */
const LINES_TOLD = 6

const CLUSTER_KEY = '7a'.repeat(32)
const TOKEN = 'torture'
/** Sent with every HTTP request. */
export const HTTP_HEADERS = `authorization: Bearer ${TOKEN}\r\n`

export interface LifeOptions {
  /** Index of the network endpoint. The index after the last node's is spare. */
  readonly place: number
  readonly data: string
  /** Name of the log file. */
  readonly name: string
  /** Index of the node, or -1 for an extra process. */
  readonly node: number
  /** Bootstraps a separate cluster. */
  readonly isAlone?: true
}

/** One process of a node, from start to exit. */
interface Life {
  readonly node: number
  readonly process: NodeProcess
  /** The allowed exit statuses; undefined if the process must keep running. */
  expected: readonly Ending[] | undefined
}

export class Arena {
  readonly options: ArenaOptions
  readonly #lives: Life[] = []
  readonly #current: Life[] = []
  readonly #stopped = new Set<Life>()
  readonly #tokenFile: string

  constructor(options: ArenaOptions) {
    this.options = options
    this.#tokenFile = join(options.directory, 'token')
  }

  static readonly clusterKey = CLUSTER_KEY

  /** Starts all nodes on empty directories; resolves when all are ready. */
  async form(): Promise<void> {
    writeFileSync(this.#tokenFile, TOKEN)
    for (const node of this.all) this.start(node)
    await Promise.all(this.all.map((node) => this.at(node).ready(READY_MS_MAX)))
  }

  get all(): number[] {
    return Array.from({ length: this.options.nodes }, (_, node) => node)
  }

  /** The nodes whose process is running. */
  get alive(): number[] {
    return this.all.filter((node) => this.#current[node]?.process.ending === undefined)
  }

  get pids(): number[] {
    return this.#current.map(({ process }) => process.pid)
  }

  at(node: number): NodeProcess {
    const life = this.#current[node]
    if (life === undefined) throw new Error(`node ${node} was never started`)
    return life.process
  }

  data(node: number): string {
    return join(this.options.directory, `node-${node}`)
  }

  url(node: number): string {
    return `http://${this.options.network.place(node).http}`
  }

  /** Multiaddrs without peer ids. */
  get seeds(): string[] {
    return this.all.map((node) => this.options.network.place(node).announce)
  }

  /** Starts `node` at its fixed address. */
  start(node: number, data = this.data(node)): NodeProcess {
    return this.startAs({ place: node, data, name: `node-${node}`, node })
  }

  startAs(life: LifeOptions): NodeProcess {
    const { nodes, network, stage, directory } = this.options
    const { listen, announce, http, launcher } = network.place(life.place)
    const args = ['--data', life.data, '--listen', listen, '--announce', announce, '--http', http]
    args.push('--http-token-file', this.#tokenFile)
    if (life.isAlone === true) args.push('--bootstrap', '--partitions', '1')
    else {
      for (let other = 0; other < nodes; other++) {
        if (other !== life.place) args.push('--seed', network.place(other).announce)
      }
    }
    if (life.node === 0) args.push(...this.#forming())
    const log = join(directory, `${life.name}.log`)
    const environment = { KEYMESH_CLUSTER_KEY: CLUSTER_KEY }
    const process = new NodeProcess(args, log, { environment, launcher })
    // A paused node would not handle SIGTERM.
    stage.add({ kill: () => process.kill('SIGKILL'), ended: () => process.ended() })
    const lived = { node: life.node, process, expected: undefined }
    this.#lives.push(lived)
    if (life.node >= 0) this.#current[life.node] = lived
    return process
  }

  /** Allows the process to exit with one of these statuses. */
  expectEnd(process: NodeProcess, ...endings: readonly Ending[]): void {
    for (const life of this.#lives) if (life.process === process) life.expected = endings
  }

  /** Resolves when the nodes have exited. */
  async kill(...nodes: readonly number[]): Promise<void> {
    const processes = nodes.map((node) => this.at(node))
    for (const process of processes) {
      this.expectEnd(process, 'SIGKILL')
      process.kill('SIGKILL')
    }
    await Promise.all(processes.map((process) => process.ended()))
  }

  pause(...nodes: readonly number[]): void {
    for (const node of nodes) {
      this.at(node).kill('SIGSTOP')
      this.#stopped.add(this.#current[node] as Life)
    }
  }

  resume(): void {
    for (const { process } of this.#stopped) process.kill('SIGCONT')
    this.#stopped.clear()
  }

  /** Resumes paused nodes, heals the network and restarts stopped nodes. */
  heal(): void {
    this.resume()
    this.options.network.mend()
    const alive = new Set(this.alive)
    for (const node of this.all) if (!alive.has(node)) this.start(node)
  }

  /** Returns the cluster status that `node` reports, or undefined if the request fails. */
  async status(node: number): Promise<ClusterStatus | undefined> {
    try {
      const answer = await this.#ask(node, '/v1/cluster')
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
      await (await this.#ask(node, `/v1/cluster/nodes/${id}`, 'DELETE')).text()
    } catch {
      // The caller retries until the node is removed.
    }
  }

  /** Returns the metrics text of `node`, or undefined if the request fails. */
  async metrics(node: number): Promise<string | undefined> {
    try {
      const answer = await this.#ask(node, '/metrics')
      return answer.ok ? await answer.text() : undefined
    } catch {
      // The node is down or too slow.
      return undefined
    }
  }

  /** Returns the peer ids, with '' for a node that exited before it listened. */
  ids(): Promise<string[]> {
    const said = this.all.map((node) => this.at(node).listening())
    return Promise.all(
      said.map((address) => address.then((known) => known.split('/p2p/')[1] ?? '').catch(() => ''))
    )
  }

  /**
   * Waits until every node is ready and sees a healthy cluster. Returns the problems on failure.
   */
  async healthy(): Promise<string | undefined> {
    const end = performance.now() + WHOLE_MS_MAX
    for (;;) {
      const ids = new Set(await this.ids())
      const ills = (await Promise.all(this.all.map((node) => this.#ill(node, ids)))).flat()
      if (ills.length === 0) return undefined
      if (performance.now() > end) return `after ${WHOLE_MS_MAX} ms ${ills.join('; ')}`
      if (this.unexpectedEnds().length > 0) return ills.join('; ')
      await wait(POLL_MS)
    }
  }

  /** Describes each process that exited with a status that was not allowed. */
  unexpectedEnds(): string[] {
    return this.#lives.flatMap(({ node, process, expected }) => {
      const { ending } = process
      if (ending === undefined || expected?.includes(ending) === true) return []
      const lines = process.log.trim().split('\n').slice(-LINES_TOLD)
      return [`node ${node} exited with ${ending}:\n${lines.join('\n')}`]
    })
  }

  /** Returns the log lines of all nodes that report an internal error or a damaged replica. */
  faultsLogged(): string[] {
    const names = new Set(this.#lives.map(({ process }) => process.logFile))
    const told = /"msg":"(replica damaged|request failed|fault)"/
    return [...names].flatMap((file) =>
      readFileSync(file, 'utf8')
        .split('\n')
        .filter((line) => told.test(line))
    )
  }

  /** Kills all processes and closes the network. */
  async end(): Promise<void> {
    const processes = this.#lives.map(({ process }) => process)
    for (const process of processes) {
      this.expectEnd(process, 'SIGKILL', process.ending ?? 0)
      process.kill('SIGKILL')
    }
    await Promise.all(processes.map((process) => process.ended()))
    this.options.network.close()
  }

  async #ill(node: number, ids: ReadonlySet<string>): Promise<string[]> {
    const process = this.at(node)
    if (process.ending !== undefined) return [`node ${node} exited with ${process.ending}`]
    try {
      const ready = await this.#ask(node, '/readyz')
      if (!ready.ok) return [`node ${node} is not ready: ${await ready.text()}`]
    } catch (error) {
      return [`node ${node} does not answer: ${String(error)}`]
    }
    const status = await this.status(node)
    const ours = (status?.nodes ?? []).filter(({ id }) => ids.has(id))
    const down = ours.filter(({ state }) => state !== 'up').length
    const without = (status?.partitions ?? []).filter(({ leader }) => leader === null).length
    if (status === undefined) return [`node ${node} does not report the cluster status`]
    if (down > 0) return [`node ${node} sees ${down} nodes that are not up`]
    return without > 0 ? [`node ${node} knows no leader of ${without} partitions`] : []
  }

  #forming(): string[] {
    const { nodes, replicas, partitions } = this.options
    const forming = ['--bootstrap', '--expect', String(nodes), '--replicas', String(replicas)]
    return [...forming, '--partitions', String(partitions)]
  }

  async #ask(node: number, path: string, method = 'GET'): Promise<Response> {
    const signal = AbortSignal.timeout(2_000)
    const headers = { authorization: `Bearer ${TOKEN}` }
    return await fetch(`${this.url(node)}${path}`, { method, headers, signal })
  }
}
