import type { Random } from '../../../src/base/platform/random.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { PROTOCOL_VERSION } from '../../../src/base/protocol/links/handshake.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { Process, Simulator } from '../../../src/testing/simulation/simulator.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { newestMap } from '../invariants/placement.ts'
import type { DurationRange } from './fault.ts'

const PAUSE_MS: DurationRange = [100, 4_000]
const HURRIED_PAUSE_MS: DurationRange = [50, 400]
const TIMEOUT_MS = 3_000

const PREVIOUS_VERSION = PROTOCOL_VERSION - 1

const drawIsOutdated = (random: Random): boolean => random.below(8) < 3

/** Whether this seed begins with a cluster of the previous version. */
export const startsOutdated = (sim: Simulator): boolean =>
  drawIsOutdated(sim.random.fork('upgrades'))

/**
 * Simulates rolling updates and rollbacks, starting from nodes of the previous version. When all
 * nodes are updated, a client may request the new cluster version. From then on no node is rolled
 * back, unless that request is rejected.
 */
export class Upgrades {
  isMixed: boolean
  /** Number of attempted node updates and cluster upgrades. */
  count = 0
  readonly #cluster: SimulatedCluster
  readonly #random: Random
  readonly #process: Process
  #stopped: boolean
  #isUpgrading = false

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster
    this.#random = cluster.sim.random.fork('upgrades')
    this.#process = cluster.sim.spawn('upgrades')
    this.isMixed = drawIsOutdated(this.#random)
    this.#stopped = !this.isMixed
    if (this.isMixed) for (const node of cluster.nodes) node.version = PREVIOUS_VERSION
  }

  /** Whether the cluster still has the previous version. */
  get isOutdated(): boolean {
    return this.isMixed && newestMap(this.#cluster)?.clusterVersion !== PROTOCOL_VERSION
  }

  start(): void {
    if (this.#stopped) return
    this.#cluster.sim.schedule(
      this.#process,
      between(this.#random, PAUSE_MS),
      'next update',
      () => {
        if (this.#stopped) return
        this.count++
        if (this.#random.below(4) === 0) this.#upgrade()
        else this.#replace()
        if (!this.#isUpgrading) this.start()
      }
    )
  }

  stop(): void {
    this.#stopped = true
  }

  /**
   * Ends the rollbacks, updates the remaining nodes one by one, and requests the upgrade until it
   * takes effect. Random updates seldom get that far in a short run.
   */
  complete(): void {
    this.stop()
    if (!this.isOutdated) return
    const { nodes, sim } = this.#cluster
    this.count++
    const outdated = nodes.find(({ version }) => version !== PROTOCOL_VERSION)
    if (outdated === undefined) this.#upgrade()
    else install(outdated, PROTOCOL_VERSION)
    const pauseMs = between(this.#random, HURRIED_PAUSE_MS)
    sim.schedule(this.#process, pauseMs, 'next update', () => this.complete())
  }

  /** Makes the cluster form at the latest version after all. Call it before the nodes boot. */
  disable(): void {
    this.stop()
    this.isMixed = false
    for (const node of this.#cluster.nodes) {
      node.version = undefined
      node.initialClusterVersion = undefined
    }
  }

  /**
   * Makes updated nodes form a cluster of the previous version, and leaves the upgrade to the
   * caller. Call it before the nodes boot.
   */
  startUpdated(): void {
    this.stop()
    this.isMixed = true
    for (const node of this.#cluster.nodes) {
      node.version = undefined
      node.initialClusterVersion = PREVIOUS_VERSION
    }
  }

  /** Restarts a random node, usually with the new version and otherwise with the old version. */
  #replace(): void {
    const node = pick(this.#random, this.#cluster.nodes)
    install(node, this.#random.below(4) === 0 ? PREVIOUS_VERSION : PROTOCOL_VERSION)
  }

  #upgrade(): void {
    const { clients, nodes, sim } = this.#cluster
    // Wait until all nodes have the new version, so that none restarts with an older one after the
    // upgrade.
    if (!nodes.every(({ version }) => version === PROTOCOL_VERSION)) return
    const operation = {
      type: 'change-cluster',
      change: { type: 'upgrade', version: PROTOCOL_VERSION }
    } as const
    this.#isUpgrading = true
    sim.trace('upgrade')
    const call = { kind: 'mutate', group: SYSTEM_GROUP, operation } as const
    pick(this.#random, clients).call(call, TIMEOUT_MS, (outcome) => {
      const isRefused = !outcome.ok && outcome.failure.outcome === 'not_applied'
      if (!isRefused) return
      this.#isUpgrading = false
      this.start()
    })
  }
}

/** A node that is down gets the version when it next boots. */
function install(node: SimulatedNode, version: number): void {
  node.version = version
  if (node.server === undefined || node.server.versions.own === version) return
  node.kill(false)
  node.boot()
}
