import { rmSync } from 'node:fs'
import type { Endpoints } from '../../cluster/network.ts'
import { freePorts } from '../../cluster/ports.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import type { ClusterStatus } from '../../src/base/protocol/inspection/api.ts'
import { type Topology, TortureCluster } from '../torture/cluster.ts'
import { isSettled } from '../torture/layout.ts'
import { Anomaly, anomaly } from './model.ts'
import { waitUntil } from './wait-until.ts'
import { CALL_MS_MAX } from './workloads/workload.ts'

/** One more node than `nodes` may join later. */
export interface ClusterOptions extends Topology {
  /** The path of `bin/keymesh.js`. */
  readonly program: string
  readonly hasSmallBuffers: boolean
}

/** The exit code of a removed node. */
const REMOVED = 2
const SMALL_BUFFERS = new URL('small-buffers.ts', import.meta.url).href
const SMALL_DISK = new URL('small-disk.ts', import.meta.url).href
/** A node that repairs itself hides the damage from readers, so its log must be checked. */
const LOGGED_PROBLEM =
  /damaged|rebuil[dt]|repairing split keys|overflowed|(request|command) failed"/i
/** Does not match a replica that differs from the others. */
const FAILED_CHECK = /is damaged \(|damaged table skipped/

/** The operator's side of the test: nodes on loopback ports, their membership and their logs. */
export class Cluster {
  readonly nodes: TortureCluster<Endpoints>
  readonly #options: ClusterOptions
  /** The log lines about damage that the test has caused. */
  readonly #expectedLines = new Set<string>()
  #expectsDamage = false

  private constructor(nodes: TortureCluster<Endpoints>, options: ClusterOptions) {
    this.nodes = nodes
    this.#options = options
  }

  static async create(sandbox: Sandbox, options: ClusterOptions): Promise<Cluster> {
    const { program, hasSmallBuffers, ...topology } = options
    const environment: Record<string, string> = hasSmallBuffers
      ? { MEMBER_PROGRAM: SMALL_BUFFERS, SMALL_BUFFERS_PROGRAM: program }
      : { MEMBER_PROGRAM: SMALL_DISK, SMALL_DISK_PROGRAM: program, KEYMESH_SCRUB_INTERVAL: '15s' }
    const network = await loopback(topology.nodes + 1)
    const { directory } = sandbox
    const nodes = new TortureCluster({ sandbox, directory, network, environment, ...topology })
    return new Cluster(nodes, options)
  }

  get redisAddresses(): string[] {
    return this.nodes.all.map((node) => this.nodes.options.network.endpoint(node).redis ?? '')
  }

  async bootstrap(): Promise<void> {
    await this.nodes.bootstrap()
    const notices = this.nodes.logLines((line) => line.includes('small buffers'))
    if (this.#options.hasSmallBuffers && notices.length === 0) {
      throw new Error('small-buffers.ts no longer takes effect')
    }
  }

  /** Resolves when the nodes are ready. */
  async start(...nodes: readonly number[]): Promise<void> {
    await Promise.all(nodes.map((node) => this.nodes.start(node).ready(CALL_MS_MAX)))
  }

  /** Stops the nodes as a service manager does. */
  async stop(...nodes: readonly number[]): Promise<void> {
    await this.nodes.stop(...nodes)
    this.checkProcesses()
  }

  /** Throws if a node has exited unexpectedly, or has logged damage or a bug. */
  checkProcesses(): void {
    const logged = this.nodes.logLines((line) => LOGGED_PROBLEM.test(line))
    for (const line of logged) {
      if (this.#expectsDamage && FAILED_CHECK.test(line)) this.#expectedLines.add(line)
    }
    const unexpected = logged.filter((line) => !this.#expectedLines.has(line))
    const problems = [...this.nodes.unexpectedExits(), ...unexpected]
    if (problems.length > 0) throw anomaly('a node has failed', problems)
  }

  /** Runs `damage`, and waits until all nodes have scrubbed and repaired their data. */
  async expectRepairs(damage: () => Promise<void>): Promise<string> {
    const read = async (name: string) => (await this.#readMetric(`keymesh_${name}`)).map(Number)
    this.#expectsDamage = true
    await damage()
    const before = await read('scrubs_total')
    await waitUntil(async () => {
      const [scrubs, damaged] = [await read('scrubs_total'), await read('groups_damaged')]
      const isDone = before.every((count, i) => (scrubs[i] ?? 0) >= count + 2 && damaged[i] === 0)
      return isDone ? undefined : `after ${scrubs} scrubs, ${damaged} replicas are damaged`
    })
    this.checkProcesses()
    this.#expectsDamage = false
    const reports = await read('damage_reports_total')
    if (reports.every((count) => count === 0)) throw new Anomaly('no node has found its damage')
    const rows = await read('rows_repaired_total')
    return `the nodes found damage ${reports} times, and fetched ${rows} rows`
  }

  /** False for the build of an older checkout. */
  async hasScrubs(): Promise<boolean> {
    return (await this.#readMetric('keymesh_scrubs_total')).some((count) => count !== undefined)
  }

  async setMoveRate(moveBytesPerSecond: number): Promise<void> {
    await this.#change('PATCH', '/v1/cluster', { moveBytesPerSecond })
  }

  /** False for the build of an older checkout. */
  async hasSharedLogs(): Promise<boolean> {
    let status: ClusterStatus | undefined
    await waitUntil(async () => {
      status = await this.nodes.status(0)
      return status === undefined ? 'node 0 reports no status' : undefined
    })
    return status?.settings.logs !== undefined
  }

  async setLogs(logs: number): Promise<void> {
    await this.#change('PATCH', '/v1/cluster', { logs })
  }

  async drain(node: number): Promise<void> {
    await this.#change('POST', `${await this.#pathOf(node)}/drain`)
  }

  async undrain(node: number): Promise<void> {
    await this.#change('DELETE', `${await this.#pathOf(node)}/drain`)
  }

  /** Removes the node, and starts a new one without data at its address. */
  async replace(node: number): Promise<void> {
    const process = this.nodes.at(node)
    this.nodes.allowExit(process, REMOVED)
    await this.#change('DELETE', await this.#pathOf(node))
    await waitUntil(() => (process.exitStatus === undefined ? 'a removed node runs' : undefined))
    this.checkProcesses()
    rmSync(this.nodes.data(node), { recursive: true })
    await this.start(node)
  }

  /** Waits until a node sends a snapshot, and returns all that do. */
  async waitForSenders(): Promise<number[]> {
    let senders: number[] = []
    await waitUntil(async () => {
      const counts = await this.#readMetric('keymesh_snapshots_under_way{direction="out"}')
      senders = this.nodes.all.filter((node) => Number(counts[node]) > 0)
      return senders.length > 0 ? undefined : 'no node sends a snapshot'
    })
    return senders
  }

  /** Waits until all nodes agree that every partition is where it should be, and returns where. */
  async waitForMoves(): Promise<ClusterStatus> {
    let statuses: (ClusterStatus | undefined)[] = []
    await waitUntil(async () => {
      statuses = await Promise.all(this.nodes.all.map((node) => this.nodes.status(node)))
      const node = statuses.findIndex(
        (one) => !one || one.epoch !== statuses[0]?.epoch || !isSettled(one)
      )
      return node < 0 ? undefined : `node ${node} reports ${JSON.stringify(statuses[node])}`
    })
    return statuses[0] as ClusterStatus
  }

  /** Waits until no transaction is open and no replica has applied an entry for `quietMs`. */
  async waitUntilIdle(quietMs: number): Promise<void> {
    let last = { applied: '', since: 0 }
    await waitUntil(async () => {
      const counts = await this.#readMetric('keymesh_raft_entries_applied_total')
      const records = await this.#readMetric('keymesh_transaction_records')
      const isOpen = records.some((count) => count !== '0')
      const applied = counts.join()
      if (isOpen || applied !== last.applied) last = { applied, since: performance.now() }
      if (performance.now() - last.since >= quietMs) return undefined
      return `the cluster is not idle: ${applied} entries, ${records.join()} transaction records`
    })
  }

  /** The bytes that the node's process has written to its Raft log; NaN if it does not answer. */
  async loggedBytes(node: number): Promise<number> {
    return Number((await this.#readMetric('keymesh_log_written_bytes_total'))[node])
  }

  /** Returns the value of a metric on each node that answers. */
  async #readMetric(name: string): Promise<(string | undefined)[]> {
    const texts = await Promise.all(this.nodes.all.map((node) => this.nodes.metrics(node)))
    const isWanted = (line: string): boolean => line.startsWith(`${name} `)
    return texts.map((text) =>
      text
        ?.split('\n')
        .find(isWanted)
        ?.slice(name.length + 1)
    )
  }

  async #pathOf(node: number): Promise<string> {
    return `/v1/cluster/nodes/${(await this.nodes.ids())[node]}`
  }

  async #change(method: string, path: string, body?: object): Promise<void> {
    const [node = 0] = this.nodes.alive
    const response = await fetch(`${this.nodes.url(node)}${path}?timeout=${CALL_MS_MAX}`, {
      method,
      // The node may have restarted before the next request.
      headers: { authorization: `Bearer ${TortureCluster.token}`, connection: 'close' },
      body: body === undefined ? null : JSON.stringify(body)
    })
    const text = await response.text()
    if (!response.ok) throw new Anomaly(`${method} ${path}: ${response.status} ${text}`)
  }
}

async function loopback(nodes: number): Promise<Endpoints> {
  const ports = await freePorts(3 * nodes)
  return {
    endpoint: (node) => {
      const [p2p, http, redis] = ports.slice(3 * node)
      const listen = `/ip4/127.0.0.1/tcp/${p2p}`
      const addresses = { http: `127.0.0.1:${http}`, redis: `127.0.0.1:${redis}` }
      return { listen, announce: listen, ...addresses, launcher: [] }
    },
    heal: () => undefined,
    close: () => undefined
  }
}
