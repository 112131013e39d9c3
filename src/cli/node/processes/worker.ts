import { once } from 'node:events'
import { existsSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import process from 'node:process'
import { type Logger, silentLogger } from '../../../base/platform/logger.ts'
import { realClock, realTimers } from '../../../base/platform/system.ts'
import { removeTemporary } from '../../../base/platform/temporary-files.ts'
import { TIMEOUT_MS_DEFAULT } from '../../../base/protocol/limits.ts'
import { isServedVersion } from '../../../base/protocol/links/handshake.ts'
import { changeCluster } from '../../../client/operations/cluster/cluster-admin.ts'
import { isRemovedError } from '../../../core/mesh/membership/map-manager.ts'
import { machinesOf } from '../../../core/placement/consistent-hashing/planner.ts'
import type { NodeServer } from '../../../core/server/node.ts'
import { candidateNodes } from '../../../core/state/cluster-map/cluster.ts'
import { StoreNeedsRestart } from '../../../core/storage/errors.ts'
import { mapListeners } from '../../../node/listener-urls.ts'
import type { NodeOptions } from '../../../node/options.ts'
import { type RunningNode, startNode } from '../../../node/start-node.ts'
import { start } from '../start.ts'
import type { ToSupervisor, ToWorker, WorkerSettings } from './messages.ts'

const POLL_MS = 1_000
/** This file exists while the node is being removed because `--processes` was lowered. */
const SURPLUS_FILE = 'surplus'

/** Runs one node of `keymesh start --processes`, with the settings that the supervisor sends. */
export async function runWorker(): Promise<void> {
  send({ type: 'loaded' })
  const [{ settings }] = (await once(process, 'message')) as [ToWorker & { type: 'start' }]
  const worker = new NodeWorker(settings)
  await start({
    ...settings,
    logFields: { process: settings.number },
    readNode: () => settings.options,
    open: (options) => worker.open(options),
    printReady: ({ server }) => worker.onReady(server)
  })
}

class NodeWorker {
  readonly #settings: WorkerSettings
  #logger: Logger = silentLogger
  #scrape: PromiseWithResolvers<string> | undefined
  #isServed = false
  #hadTooFewMachines = false

  constructor(settings: WorkerSettings) {
    this.#settings = settings
  }

  async open(options: NodeOptions): Promise<RunningNode> {
    this.#logger = options.logger ?? silentLogger
    const onFatal = (fault: Error, exitCode: 1 | 2): void => {
      // Only the supervisor sees this code, and restarts the process after a 1.
      const code = fault instanceof StoreNeedsRestart ? 1 : exitCode
      void this.#exitIfRemoved(fault).then(() => options.onFatal?.(fault, code))
    }
    const internals = { machine: this.#settings.machine, machineMetrics: () => this.#scrapeAll() }
    const node = await startNode({ ...options, onFatal }, internals).catch(async (error) => {
      await this.#exitIfRemoved(error)
      throw error
    })
    process.on('message', (message: ToWorker) => this.#onMessage(node, message))
    const { nodeId } = node.server.membership.identity
    send({ type: 'listening', node: nodeId, p2p: node.p2p, urls: mapListeners(node.urls, String) })
    return node
  }

  onReady(server: NodeServer): void {
    if (this.#settings.number === 1) {
      this.#checkMap(server)
      setInterval(() => this.#checkMap(server), POLL_MS)
    } else this.#updateMembership(server)
    send({ type: 'ready' })
  }

  #onMessage(node: RunningNode, message: ToWorker): void {
    if (message.type === 'scrape') {
      void node.metrics().then((text) => send({ type: 'metrics', text }))
    } else if (message.type === 'probe') {
      const { readiness, site } = node.server
      send({ type: 'readiness', problems: readiness.problems, writeProblems: site.writeProblems })
    } else if (message.type === 'metrics') {
      this.#scrape?.resolve(message.text)
      this.#scrape = undefined
    }
  }

  #scrapeAll(): Promise<string> {
    if (this.#scrape === undefined) send({ type: 'scrape' })
    this.#scrape ??= Promise.withResolvers()
    return this.#scrape.promise
  }

  /**
   * If the node was removed, notifies the supervisor and exits. The supervisor then deletes the
   * data directory. Process 1 is exempt, because its directory contains all the others.
   */
  async #exitIfRemoved(error: unknown): Promise<void> {
    if (!isRemovedError(error) || this.#settings.number === 1) return
    await new Promise((resolve) => send({ type: 'removed' }, resolve))
    process.exit(0)
  }

  #checkMap({ membership: { map } }: NodeServer): void {
    if (map === undefined) return
    const { clusterVersion, settings } = map
    if (!this.#isServed && isServedVersion(clusterVersion)) send({ type: 'served' })
    this.#isServed = isServedVersion(clusterVersion)
    const nodes = candidateNodes(map.nodes)
    const machines = machinesOf(nodes).size
    const hasTooFew = machines < Math.min(settings.replicas, nodes.length)
    if (hasTooFew && !this.#hadTooFewMachines) {
      const advice =
        'one machine holds several replicas of a partition, so they would fail together; add ' +
        'machines'
      const fields = { machines, replicas: settings.replicas, advice }
      this.#logger.log('warn', 'replicas share a machine', fields)
    }
    this.#hadTooFewMachines = hasTooFew
  }

  /**
   * Requests this node's removal from the cluster if its process number exceeds `--processes`.
   * Cancels that removal if `--processes` has been raised again.
   */
  #updateMembership(server: NodeServer, lastReason = ''): void {
    const { isSurplus, options } = this.#settings
    const marker = path.join(options.data, SURPLUS_FILE)
    if (isSurplus) writeFileSync(marker, '')
    else if (!existsSync(marker)) return
    const type = isSurplus ? 'remove' : 'undrain'
    const change = { type, node: server.membership.identity.nodeId } as const
    const context = { call: server.call, clock: realClock, timers: realTimers }
    changeCluster(context, change, { timeoutMs: TIMEOUT_MS_DEFAULT, trace: '' }, (outcome) => {
      if (!outcome.ok) {
        const reason = outcome.failure.message
        if (reason !== lastReason)
          this.#logger.log('warn', `cannot ${type} this process`, { reason })
        setTimeout(() => this.#updateMembership(server, reason), POLL_MS)
      } else if (isSurplus) this.#logger.log('info', 'draining a surplus process')
      else if (!removeTemporary(marker))
        this.#logger.log('warn', 'cannot remove a file', { file: marker })
    })
  }
}

/**
 * Ignores errors by default: sending fails only if the supervisor has exited, which ends this
 * process.
 */
function send(message: ToSupervisor, done: (error: unknown) => void = () => {}): void {
  process.send?.(message, done)
}
