import process from 'node:process'
import type { LogLevel } from '../../base/platform/logger.ts'
import { settingOf } from '../../base/protocol/settings/values.ts'
import { resultOf } from '../../client/calls/promises.ts'
import { awaitHistorySettings } from '../../client/operations/cluster/history-status.ts'
import { Majorities } from '../../core/placement/status/majorities.ts'
import { StoreLocked } from '../../core/storage/errors.ts'
import type { NodeOptions } from '../../node/options.ts'
import { startReopening } from '../../node/reopening.ts'
import { type RunningNode, startNode } from '../../node/start-node.ts'
import { sinkFor } from '../log-sink.ts'
import { printMessage } from '../output.ts'
import { quoteWord } from '../shell-words.ts'
import { escapeControls } from '../table.ts'
import { type DevNode, type DevProcess, logFileOf, seedsOf, startArguments } from './dev-process.ts'
import { consoleHint, killCommand, usageExamples } from './next-steps.ts'
import { exitWithError, start } from './start.ts'

/** After this time, the command prints why the cluster is not ready. */
const SLOW_START_MS = 5_000
/** The smallest cluster that keeps a majority after losing a node. */
const FAILOVER_NODES_MIN = 3
const VIEW_POLL_MS = 200
/** The settings of a new cluster. The size suits a developer's disk. */
const HISTORY = { historyMs: 24 * 3_600_000, historyBytes: 1024 ** 3 }
const HISTORY_START_MS_MAX = 10_000

interface DevOptions {
  readonly nodes: readonly DevNode[]
  /** The child processes for nodes 2 and up. Each waits for `start()` before it runs its node. */
  readonly others: readonly DevProcess[]
  /** Only node 1 serves S3. */
  readonly s3: Pick<NodeOptions, 's3' | 's3MasterKey' | 's3Domains'>
  readonly logLevel: LogLevel
  readonly json: boolean
  readonly warmsUp: boolean
}

/** Runs the cluster until a signal arrives. The first node runs in this process. */
export async function runDev({
  nodes,
  others,
  s3,
  logLevel,
  json,
  warmsUp
}: DevOptions): Promise<void> {
  const { data, listen, http, redis, allowOrigins } = nodes[0] as DevNode
  const seeds = seedsOf(nodes, 1)
  const cluster = new DevCluster(nodes, others, json)
  await start<RunningNode>({
    readNode: () => ({
      data,
      listen,
      http,
      redis,
      allowOrigins,
      ...s3,
      seeds,
      bootstrap: true,
      expect: nodes.length
    }),
    logLevel,
    timeoutMs: 0,
    warmsUp,
    json,
    open: (options, stopping, onReopened) => cluster.open(options, stopping, onReopened),
    printReady: (first) => {
      sinkFor(1).write(json ? cluster.json(first) : cluster.text(first))
      if (!json && nodes.length >= FAILOVER_NODES_MIN) cluster.printFailoverHint(first)
    }
  })
}

class DevCluster {
  readonly #nodes: readonly DevNode[]
  readonly #others: readonly DevProcess[]
  readonly #json: boolean
  /** Aborted when the shutdown begins. From then on, the exit of a node is not reported. */
  #stopping: AbortSignal | undefined

  constructor(nodes: readonly DevNode[], others: readonly DevProcess[], json: boolean) {
    this.#nodes = nodes
    this.#others = others
    this.#json = json
  }

  /**
   * Starts all nodes and returns a handle for node 1. The handle's `ready` waits for all nodes, and
   * its `stop` stops them all.
   */
  async open(
    options: NodeOptions,
    stopping: AbortSignal,
    onReopened: (node: RunningNode) => void
  ): Promise<RunningNode> {
    this.#stopping = stopping
    const first = await startReopening(options, (it) => this.#openFirst(it), onReopened)
    const others = this.#others.map((other) => {
      void other.exited.then((reason) => this.#onExit(first, other, reason))
      return other.start()
    })
    const slowStartTimer = setTimeout(() => {
      printMessage(`not ready yet: ${first.server.notReadyReasons.join(', ')}`)
    }, SLOW_START_MS)
    const ready = Promise.all([first.ready, ...others]).finally(() => clearTimeout(slowStartTimer))
    return {
      ...first,
      ready: ready.then(() => this.#awaitHistory(first)),
      stop: async () => {
        await Promise.all([first.stop(), ...this.#others.map((other) => other.stop())])
      }
    }
  }

  async #awaitHistory({ server }: RunningNode): Promise<void> {
    const { map } = server.membership
    if (map === undefined || settingOf(map, 'historyMs') === 0) return
    const isRecording = await resultOf(
      awaitHistorySettings(server.localClient, map, HISTORY_START_MS_MAX)
    )
    if (!isRecording && !this.#stopping?.aborted)
      printMessage('not all partitions record their history yet; see "keymesh status"')
  }

  async #openFirst(options: NodeOptions): Promise<RunningNode> {
    try {
      return await startNode(options, { formation: { listenMs: 0, moves: HISTORY } })
    } catch (cause) {
      if (!(cause instanceof StoreLocked)) throw cause
      const advice = 'stop it, or use another --data directory'
      throw new StoreLocked(`keymesh is already running on ${options.data}; ${advice}`, { cause })
    }
  }

  json(first: RunningNode): string {
    const nodes = this.#nodes.map((node) => {
      const { number, data, listen } = node
      return {
        number,
        pid: this.#pidOf(node),
        http: httpOf(node, first),
        redis: redisOf(node),
        p2p: listen,
        data
      }
    })
    const { http = null, redis = null } = nodes[0] ?? {}
    const { data } = this.#nodes[0] as DevNode
    return `${JSON.stringify({ http, redis, seeds: seedsOf(this.#nodes), data, nodes })}\n`
  }

  text(first: RunningNode): string {
    const { data } = this.#nodes[0] as DevNode
    const count = this.#nodes.length
    const [subject, pronoun] =
      count === 1 ? ['One node is running', 'it'] : [`${count} nodes are running`, 'them']
    const usage = usageExamples({
      http: first.urls.http?.origin,
      redis: first.urls.redis?.href,
      seeds: seedsOf(this.#nodes)
    })
    const nodeRows = count === 1 ? '' : `\n${this.#rows(first)}`
    const banner = `${subject}; Ctrl-C stops ${pronoun}. The data stays in ${escapeControls(data)}`
    return `${banner}\n${consoleHint(first)}${usage}${nodeRows}`
  }

  /** Prints how to kill a node, as soon as every partition has enough replicas to survive that. */
  printFailoverHint(first: RunningNode): void {
    if (this.#stopping?.aborted) return
    if (!isReplicated(first)) {
      setTimeout(() => this.printFailoverHint(first), VIEW_POLL_MS)
      return
    }
    const last = this.#nodes.at(-1) as DevNode
    const line = killCommand(this.#pidOf(last))
    sinkFor(1).write(
      `\nAll data is replicated. Kill a node, and the others keep serving:\n  ${line}\n`
    )
  }

  #rows(first: RunningNode): string {
    const rows = this.#nodes.map((node) => {
      const log = node.number === 1 ? 'here' : escapeControls(logFileOf(node))
      const url = httpOf(node, first) ?? node.listen
      return `  node ${node.number}   ${url}   pid ${this.#pidOf(node)}   log ${log}\n`
    })
    return rows.join('')
  }

  #pidOf({ number }: DevNode): number {
    return this.#others.find(({ node }) => node.number === number)?.pid ?? process.pid
  }

  #onExit(first: RunningNode, { node, lastError }: DevProcess, reason: number | string): void {
    if (this.#stopping?.aborted) return
    const cause = lastError ?? `its exit status is ${reason}`
    // The cluster forms only when all nodes have started, so an exit before that is fatal.
    if (!first.server.membership.isMember) {
      exitWithError(new Error(`node ${node.number} did not start: ${cause}`), this.#json)
    }
    this.#reportExit(first, node, cause)
  }

  /** Waits until node 1 has noticed the exit, and with it any earlier one. */
  #reportExit(first: RunningNode, node: DevNode, cause: string): void {
    const view = first.server.view()
    if (this.#stopping?.aborted || view === undefined) return
    const seemsUp = view.map.nodes.some(
      ({ id, state, addresses }) =>
        state !== 'removed' && addresses.includes(node.listen) && !view.unreachable.includes(id)
    )
    if (seemsUp) {
      setTimeout(() => this.#reportExit(first, node, cause), VIEW_POLL_MS)
      return
    }
    const majorities = new Majorities(view)
    const serves = view.map.placements.every((placement) => majorities.hasMajority(placement))
    const consequence = serves
      ? 'the others keep serving'
      : 'some or all keys are unavailable, because too few nodes run'
    const restartArguments = startArguments(node, this.#nodes).map(quoteWord).join(' ')
    printMessage(`node ${node.number} exited: ${cause}; ${consequence}`)
    printMessage(`to start it again: npx keymesh start ${restartArguments}`)
  }
}

function isReplicated({ server }: RunningNode): boolean {
  const view = server.view()
  if (view === undefined || view.moving.length > 0 || view.waiting > 0) return false
  const { placements, settings } = view.map
  const copies = Math.min(settings.replicas, FAILOVER_NODES_MIN)
  return placements.every(({ members }) => members.length >= copies)
}

const redisOf = ({ redis }: DevNode): string | null => (redis === 'off' ? null : `redis://${redis}`)

function httpOf({ number, http }: DevNode, first: RunningNode): string | null {
  if (http === 'off') return null
  // Use the address that node 1 actually bound, because its configured port may be 0.
  return number === 1 ? (first.urls.http?.origin ?? null) : `http://${http}`
}
