import { unreachable } from '../../../src/base/platform/assert.ts'
import type { Random } from '../../../src/base/platform/random.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { setSyncMs } from '../health/slow-disks.ts'
import { DiskFaults } from './disk.ts'
import { type DurationRange, drawSubset, type FaultContext } from './fault.ts'
import { HistoryFaults, type HistoryMode } from './history.ts'
import { injectLeaderFault, LEADER_FAULTS, type LeaderFault } from './leader.ts'
import { LogFaults } from './logs.ts'
import { MembershipFaults } from './membership.ts'
import { drawKnobs, injectNetworkFault, NETWORK_FAULTS, type NetworkFault } from './network.ts'
import {
  drawClockErrors,
  drawClocks,
  drawReboots,
  injectPermanentFaults,
  injectProcessFault,
  PROCESS_FAULTS,
  type ProcessFault,
  restartIfDown
} from './process.ts'
import { injectStepFault, STEP_FAULTS, type StepFault } from './protocol-step.ts'
import { injectRaceFault, RACE_FAULTS } from './raft-races.ts'
import { Redundancy } from './redundancy.ts'
import { injectReplicaFault, REPLICA_FAULTS, type ReplicaFault } from './replica.ts'
import { injectSmallDisks, SMALL_DISK_LIMITS } from './small-disks.ts'
import { injectSpaceFault } from './space.ts'
import { StoreDamage } from './store-damage.ts'
import { Upgrades } from './upgrades.ts'

const IO_FAULTS = ['slow-disk', 'hang-disk', 'fail-append', 'fail-sync', 'fail-store'] as const
type IoFault = (typeof IO_FAULTS)[number]

type Fault = ProcessFault | NetworkFault | LeaderFault | StepFault | ReplicaFault | IoFault

interface Kind {
  readonly fault: Fault
  readonly inject: (context: FaultContext) => void
}

const KINDS: readonly Kind[] = [
  ...PROCESS_FAULTS.map((fault) => ({
    fault,
    inject: (context: FaultContext) => injectProcessFault(context, fault)
  })),
  ...NETWORK_FAULTS.map((fault) => ({
    fault,
    inject: (context: FaultContext) => injectNetworkFault(context, fault)
  })),
  ...LEADER_FAULTS.map((fault) => ({
    fault,
    inject: (context: FaultContext) => injectLeaderFault(context, fault)
  })),
  ...STEP_FAULTS.map((fault) => ({
    fault,
    inject: (context: FaultContext) => injectStepFault(context, fault)
  })),
  ...REPLICA_FAULTS.map((fault) => ({
    fault,
    inject: (context: FaultContext) => injectReplicaFault(context, fault)
  })),
  ...IO_FAULTS.map((fault) => ({
    fault,
    inject: (context: FaultContext) => injectIoFault(context, fault)
  }))
]

const IO_FAULT_MS: DurationRange = [200, 5_000]
const SPACE_FAULT_AT_MS: DurationRange = [500, 10_000]
const RACE_PAUSE_MS: DurationRange = [400, 1_200]
/** When fault injection ends, a process that would stay paused longer than this is restarted. */
const PAUSE_MS_MAX = 5_000

/**
 * Draws a subset of fault kinds and a fault rate per seed, and injects the faults. A run with few
 * kinds reaches states that a run with all kinds misses (Groce et al., Swarm Testing, ISSTA 2012).
 */
export class Swarm {
  readonly disks: DiskFaults
  readonly stores: StoreDamage
  readonly membership: MembershipFaults
  readonly logs: LogFaults
  readonly upgrades: Upgrades
  readonly #history: HistoryFaults
  readonly #kinds: readonly Kind[]
  readonly #cluster: SimulatedCluster
  readonly #redundancy: Redundancy
  readonly #random: Random
  readonly #process: Process
  readonly #pauseMs: DurationRange
  readonly #context: FaultContext
  readonly #undo = new Set<() => void>()
  #count = 0
  #stopped = false

  constructor(cluster: SimulatedCluster, history: HistoryMode = 'off') {
    this.#cluster = cluster
    this.#random = cluster.sim.random.fork('swarm')
    this.#process = cluster.sim.spawn('swarm')
    this.#context = {
      cluster,
      random: this.#random,
      later: (duration, label, undo) => this.#later(duration, label, undo)
    }
    const oneIn = 2 + this.#random.below(4)
    const kinds = KINDS.filter(() => this.#random.below(oneIn) === 0)
    this.#kinds = kinds.length > 0 ? kinds : KINDS.slice(0, 1)
    const busy = 50 + this.#random.below(pick(this.#random, [400, 2_000]))
    this.#pauseMs = [busy, busy * 3]
    drawKnobs(this.#context)
    drawClocks(this.#context)
    drawClockErrors(cluster, cluster.sim.random.fork('clock errors'))
    drawReboots(cluster, cluster.sim.random.fork('reboots'), this.kinds.includes('clock-jump'))
    this.#redundancy = new Redundancy(cluster)
    this.disks = new DiskFaults(cluster, this.#redundancy)
    this.stores = new StoreDamage(this.#context, this.#redundancy)
    this.membership = new MembershipFaults(cluster, this.#redundancy)
    this.logs = new LogFaults(cluster)
    this.upgrades = new Upgrades(cluster)
    this.#history = new HistoryFaults(cluster, history, this.upgrades)
  }

  get kinds(): readonly Fault[] {
    return this.#kinds.map(({ fault }) => fault)
  }

  get count(): number {
    const { disks, stores, membership, logs, upgrades } = this
    const others = [disks, stores, membership, logs, upgrades, this.#history]
    return others.reduce((sum, { count }) => sum + count, this.#count)
  }

  start(): void {
    this.#next(between(this.#random, this.#pauseMs))
    this.disks.start()
    this.stores.start()
    this.membership.start()
    this.logs.start()
    this.upgrades.start()
    this.#history.start()
    this.#scheduleSpaceFaults()
  }

  /** A race often comes to nothing, so it needs more attempts than one of `kinds` would get. */
  startRaces(random: Random): void {
    this.#cluster.sim.schedule(this.#process, between(random, RACE_PAUSE_MS), 'race', () => {
      if (this.#stopped) return
      this.#count++
      injectRaceFault({ ...this.#context, random }, pick(random, RACE_FAULTS))
      this.startRaces(random)
    })
  }

  #scheduleSpaceFaults(): void {
    const random = this.#cluster.sim.random.fork('low disks')
    const count = random.below(3) === 0 ? 1 + random.below(3) : 0
    const faults = Array.from({ length: count }, () => injectSpaceFault)
    if (this.#cluster.limits.diskLowBytes === SMALL_DISK_LIMITS.diskLowBytes)
      faults.push(injectSmallDisks)
    for (const inject of faults) {
      this.#cluster.sim.schedule(
        this.#process,
        between(random, SPACE_FAULT_AT_MS),
        'low disk',
        () => {
          if (this.#stopped) return
          this.#count++
          inject({ ...this.#context, random })
        }
      )
    }
  }

  /**
   * Like `start`, but begins with a burst of faults so that some hit the cluster's bootstrap, which
   * takes only tens of milliseconds.
   */
  startNow(): void {
    for (let burst = this.#random.below(4); burst >= 0; burst--) {
      const kind = pick(this.#random, this.#kinds)
      this.#cluster.sim.schedule(this.#process, this.#random.below(300), 'early fault', () =>
        this.#inject(kind)
      )
    }
    // Kill some nodes at one of the file writes that they make while joining.
    for (const node of this.#cluster.nodes) {
      if (this.#random.below(4) > 0) continue
      this.#count++
      injectProcessFault(this.#context, 'kill-at-change', node)
    }
    this.start()
  }

  #next(delayMs: number): void {
    this.#cluster.sim.schedule(this.#process, delayMs, 'next fault', () => {
      if (this.#stopped) return
      this.#inject(pick(this.#random, this.#kinds))
      this.#next(between(this.#random, this.#pauseMs))
    })
  }

  /**
   * Ends all faults and restarts the nodes that are down. If `keepAllNodes` is false, it then makes
   * a minority of nodes permanently unavailable.
   */
  stop(keepAllNodes = true): void {
    this.#stopped = true
    for (const undo of [...this.#undo]) undo()
    this.disks.stop()
    this.stores.stop()
    this.membership.stop()
    this.logs.stop()
    this.upgrades.stop()
    this.#history.stop()
    this.#redundancy.stop()
    const { knobs } = this.#cluster.network
    knobs.loss = 0
    knobs.duplicate = 0
    knobs.reorder = 0
    knobs.replay = 0
    for (const node of this.#cluster.nodes) {
      node.disk.dieAfter(Number.POSITIVE_INFINITY, () => {})
      node.process?.slow(0, 0)
      if (node.process?.isPausedFor(PAUSE_MS_MAX)) node.kill()
      restartIfDown(node)
    }
    if (!keepAllNodes) injectPermanentFaults(this.#cluster, this.#random, this.#redundancy)
  }

  #inject({ fault, inject }: Kind): void {
    this.#count++
    this.#cluster.sim.trace(fault)
    inject(this.#context)
  }

  #later(duration: DurationRange, label: string, undo: () => void): void {
    if (this.#stopped) {
      undo()
      return
    }
    const undoOnce = (): void => {
      if (this.#undo.delete(undoOnce)) undo()
    }
    this.#undo.add(undoOnce)
    const ms = between(this.#random, duration)
    this.#cluster.sim.schedule(this.#process, ms, `end ${label}`, undoOnce)
  }
}

/** Slows or hangs some disks, or fails a node's I/O. A node that exits is restarted at the end. */
function injectIoFault(context: FaultContext, fault: IoFault): void {
  const { cluster, random } = context
  const nodes = drawSubset(random, cluster.nodes)
  const node = pick(random, nodes)
  const { disk, store } = node
  switch (fault) {
    case 'slow-disk':
      setSyncMs(nodes, random.below(3_000))
      context.later(IO_FAULT_MS, fault, () => setSyncMs(nodes, 0))
      return
    case 'hang-disk':
      for (const { disk } of nodes) disk.hangSyncs()
      context.later(IO_FAULT_MS, fault, () => {
        for (const { disk } of nodes) disk.resumeSyncs()
      })
      return
    case 'fail-append':
      disk.failNextAppend()
      break
    case 'fail-sync':
      disk.failNextSync()
      break
    case 'fail-store':
      store.failNextWrite()
      break
    default:
      unreachable(fault)
  }
  context.later(IO_FAULT_MS, fault, () => repair(node))
}

function repair(node: SimulatedNode): void {
  node.disk.clearFailures()
  node.store.clearFailures()
  restartIfDown(node)
}
