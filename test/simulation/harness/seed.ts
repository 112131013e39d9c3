import type { Logger } from '../../../src/base/platform/logger.ts'
import type { Random } from '../../../src/base/platform/random.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { NODE_LIMITS } from '../../../src/core/runtime/limits.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { PlacementName } from '../../../src/testing/simulation/cluster-nodes.ts'
import { type Process, Simulator } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import {
  checkFollowerReads,
  type ReadGuarantee,
  type SessionOperation
} from '../../support/checkers/register/follower-reads.ts'
import { checkLinearizable, type Operation } from '../../support/checkers/register/linearizable.ts'
import type { Call } from '../../support/checkers/register/register.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { drawSubset } from '../faults/fault.ts'
import { drawHistory, type HistoryMode } from '../faults/history.ts'
import { breakLinks } from '../faults/network.ts'
import { Swarm } from '../faults/swarm.ts'
import {
  checkDisksRecover,
  checkProgressOnSlowDisks,
  drawSyncMs,
  setSyncMs
} from '../health/slow-disks.ts'
import { checkProgressBesideSilence, checkProgressOnPoorLinks } from '../links/progress.ts'
import { checkRepairOfAllLogs, checkRepairOfLogEnd } from '../storage/log-damage.ts'
import { checkRandomLoss } from '../storage/lost-rows.ts'
import { checkProgressOnLowDisks, checkRecoveryFromRefusedWrites } from '../storage/progress.ts'
import { checkRepairOfAllReplicas } from '../storage/row-damage.ts'
import { BackupWorkload } from '../workloads/backups.ts'
import { BusyCounterWorkload } from '../workloads/busy-counters.ts'
import { ContentionWorkload } from '../workloads/contention.ts'
import { CountAndClearWorkload } from '../workloads/count-and-clear.ts'
import { FollowerReadWorkload } from '../workloads/follower-reads.ts'
import { HistoryWorkload } from '../workloads/history/workload.ts'
import { IdempotentIncrementWorkload } from '../workloads/idempotent-increments.ts'
import { IdempotentTransferWorkload } from '../workloads/idempotent-transfers.ts'
import { LibraryLockWorkload } from '../workloads/library-locks.ts'
import { LockWorkload } from '../workloads/locks.ts'
import { checkRefusedWrite } from '../workloads/refused-writes.ts'
import { ScanWorkload } from '../workloads/scans.ts'
import { SetWorkload } from '../workloads/sets.ts'
import { StableKeyWorkload } from '../workloads/stable-keys.ts'
import { StaleReadWorkload } from '../workloads/stale-reads.ts'
import { TransactionWorkload } from '../workloads/transactions.ts'
import { TtlWorkload } from '../workloads/ttl.ts'
import { verifyIdempotentWorkload } from '../workloads/verify-idempotent.ts'
import { WatchWorkload } from '../workloads/watches.ts'
import { checkNobodyStarves } from '../workloads/wide-transactions.ts'
import { WriteBatchWorkload } from '../workloads/write-batches.ts'
import { WriteOrderWorkload } from '../workloads/write-order.ts'
import { type Caller, clientCaller, HttpCaller, withChecks } from './callers.ts'
import { checkDatesFollowClocks } from './dates.ts'
import { Firewalls } from './firewalls.ts'
import { awaitQuiescence, awaitRecovery, electionTimeoutMs, settle } from './liveness.ts'
import { operationOf, outcomeOf } from './operations.ts'
import { DEFAULT_STEP_MS, drawShape, factsOf, hasDefaultLimits, type Shape } from './shape.ts'
import type { ShapedDeps, Workload } from './workers.ts'

/** The result of one seed. Identical in every run of the same code. */
export interface SeedReport {
  readonly seed: string
  readonly traceHash: string
  readonly simulatedMs: number
  readonly events: number
  readonly faults: number
  readonly operations: number
  readonly ok: number
  readonly unknown: number
  readonly entries: number
  /** What the checks of the history have compared, by kind. */
  readonly compared: Readonly<Record<string, number>>
  /** The drawn properties of the cluster. */
  readonly cluster: Readonly<Record<string, string>>
  /** Undefined if the seed passed. */
  readonly failure: string | undefined
}

/** Limits what a seed may draw. */
export interface SeedChoices {
  readonly placement?: PlacementName | undefined
  readonly history?: readonly HistoryMode[] | undefined
}

const CHAOS_MS = 20_000
/** Races need a leader, so they begin this long before the other faults. */
const RACES_MS = 4_000
/** Time allowed for bootstrap before the faults begin. */
const HEALTHY_MS_MAX = 20_000
/** Limit of abandoned writes per key. Each one doubles the linearizability search. */
const UNKNOWN_MAX = 12
const TIMEOUT_MS = 4_000
/** Time for the watches to deliver the last change. */
const WATCHED_MS_MAX = 30_000
/** An impatient call is cancelled or times out within this time. */
const IMPATIENT_MS_MAX = 300
const FOLLOWER_READS_OF_TEN = 6

/**
 * Runs a random cluster with random faults, a register workload and a random set of other
 * workloads. Then ends the faults and checks liveness, convergence and linearizability.
 */
export function runSeed(seed: string, chaosMs = CHAOS_MS, choices: SeedChoices = {}): SeedReport {
  const sim = new Simulator(seed)
  const run = new SeedScenario(sim, choices)
  let failure: string | undefined
  try {
    run.runWithFaults(chaosMs)
    run.recover()
    run.check()
    run.checkDates()
    run.checkRefusals()
    const loss = sim.random.fork('lost rows')
    if (loss.below(3) === 0) checkRandomLoss(loss)
  } catch (error) {
    if (!(error instanceof Error)) throw error
    failure = error instanceof Violation ? error.message : (error.stack ?? error.message)
  }
  return {
    seed,
    traceHash: sim.traceHash,
    simulatedMs: sim.now,
    events: sim.events,
    failure,
    ...run.counts
  }
}

interface ReadOptions {
  readonly consistency?: ReadGuarantee['consistency']
}

class SeedScenario {
  readonly #sim: Simulator
  readonly #random: Random
  readonly #cluster: SimulatedCluster
  readonly #swarm: Swarm
  /** Runs the register workload and survives client restarts. */
  readonly #process: Process
  readonly #keys: readonly string[]
  readonly #history: SessionOperation[] = []
  readonly #shape: Shape
  readonly #keepsAllNodes: boolean
  readonly #firewalls: Firewalls
  /** One call in this many is impatient; 0 means none. */
  readonly #impatientEvery: number
  /** Each of these workloads is enabled in half of the runs. */
  readonly #increments: IdempotentIncrementWorkload | undefined
  readonly #transfers: IdempotentTransferWorkload | undefined
  readonly #staleReads: StaleReadWorkload | undefined
  readonly #sets: SetWorkload | undefined
  readonly #transactions: TransactionWorkload | undefined
  readonly #expiring: TtlWorkload | undefined
  readonly #watchers: WatchWorkload | undefined
  readonly #backups: BackupWorkload | undefined
  readonly #scans: ScanWorkload | undefined
  readonly #stableKeys: StableKeyWorkload | undefined
  readonly #followerReads: FollowerReadWorkload | undefined
  readonly #locks: LockWorkload | undefined
  readonly #libraryLocks: LibraryLockWorkload | undefined
  readonly #contention: ContentionWorkload | undefined
  readonly #writeOrder: WriteOrderWorkload | undefined
  readonly #writeBatches: WriteBatchWorkload | undefined
  readonly #clears: CountAndClearWorkload | undefined
  readonly #busyCounters: BusyCounterWorkload | undefined
  readonly #historyMode: HistoryMode
  readonly #moments: HistoryWorkload | undefined
  #working = true
  #inFlight = 0
  #values = 0
  /** The number of writes with an unknown outcome, per key. */
  readonly #unknown = new Map<string, number>()

  constructor(sim: Simulator, choices: SeedChoices) {
    this.#sim = sim
    this.#random = sim.random.fork('register')
    this.#process = sim.spawn('callers')
    const draw = <T>(...from: readonly T[]): T => from[this.#random.below(from.length)] as T
    this.#shape = drawShape(sim.random.fork('shape'), choices.placement)
    this.#keepsAllNodes = sim.random.fork('ending').below(2) === 0
    const { mode, history } = drawHistory(sim, choices.history)
    this.#historyMode = mode
    const log: Logger['log'] = (_, event, fields) => {
      if (event !== 'replica damaged' || this.#cluster.invariants.hasDamage) return
      sim.schedule(this.#process, 0, 'false damage', () => {
        throw new Violation(`no disk is damaged, but ${fields?.reason}`)
      })
    }
    this.#cluster = new SimulatedCluster(sim, { ...this.#shape, history, logger: { log } })
    this.#firewalls = new Firewalls(this.#cluster)
    this.#swarm = new Swarm(this.#cluster, mode)
    this.#impatientEvery = draw(0, 0, 2, 10)
    this.#increments = this.#drawWorkload(IdempotentIncrementWorkload, 'repeats', 'repeaters')
    this.#transfers = hasDefaultLimits(this.#shape)
      ? this.#drawWorkload(IdempotentTransferWorkload, 'transfers', 'bankers')
      : undefined
    this.#staleReads = this.#drawWorkload(StaleReadWorkload, 'probes')
    this.#sets = this.#drawWorkload(SetWorkload, 'sets', 'adders')
    this.#transactions = this.#drawWorkload(TransactionWorkload, 'ledgers', 'clerks')
    this.#expiring = this.#drawWorkload(TtlWorkload, 'expiring', 'mourners')
    this.#watchers = this.#drawWorkload(WatchWorkload, 'watchers')
    this.#backups = this.#drawWorkload(BackupWorkload, 'backups')
    this.#scans = this.#drawWorkload(ScanWorkload, 'ranges', 'scanners')
    this.#stableKeys = this.#drawWorkload(StableKeyWorkload, 'stable keys')
    this.#followerReads = this.#drawWorkload(FollowerReadWorkload, 'glances', 'glancers')
    this.#locks = this.#drawWorkload(LockWorkload, 'locksmiths')
    this.#libraryLocks = this.#drawWorkload(LibraryLockWorkload, 'library locks')
    this.#contention = this.#drawWorkload(ContentionWorkload, 'contention')
    this.#writeOrder = this.#drawWorkload(WriteOrderWorkload, 'write order')
    this.#writeBatches = this.#drawWorkload(WriteBatchWorkload, 'write batches')
    this.#clears = this.#drawWorkload(CountAndClearWorkload, 'clears')
    this.#busyCounters = this.#drawWorkload(BusyCounterWorkload, 'busy counters')
    this.#moments =
      mode === 'off' ? undefined : new HistoryWorkload(this.#cluster, this.#shape.partitions)
    this.#keys = Array.from({ length: 1 + this.#random.below(6) }, (_, i) => `key${i}`)
  }

  /** The two names seed the workload's random streams, so changing them changes every run. */
  #drawWorkload<T>(
    Kind: new (cluster: SimulatedCluster, deps: ShapedDeps) => T,
    streamName: string,
    processName = streamName
  ): T | undefined {
    const random = this.#sim.random.fork(streamName)
    if (random.below(2) === 0) return undefined
    const process = this.#sim.spawn(processName)
    return new Kind(this.#cluster, { random, process, shape: this.#shape })
  }

  /** The enabled workloads, except watches and idempotent requests, which end differently. */
  get #workloads(): readonly Workload[] {
    return [
      this.#sets,
      this.#expiring,
      this.#locks,
      this.#libraryLocks,
      this.#contention,
      this.#scans,
      this.#stableKeys,
      this.#backups,
      this.#transactions,
      this.#followerReads,
      this.#staleReads,
      this.#writeOrder,
      this.#writeBatches,
      this.#clears,
      this.#busyCounters,
      this.#moments
    ].filter((workload) => workload !== undefined)
  }

  get counts(): Pick<
    SeedReport,
    'faults' | 'operations' | 'ok' | 'unknown' | 'entries' | 'compared' | 'cluster'
  > {
    const of = (type: string): number =>
      this.#history.filter(({ outcome }) => outcome.type === type).length
    const gone = this.#cluster.nodes.filter(({ absence }) => absence !== undefined)
    const lost = this.#cluster.nodes.filter((node) => node.diskLoss !== undefined)
    return {
      faults: this.#swarm.count,
      operations:
        this.#history.length +
        (this.#increments?.attempts ?? 0) +
        (this.#transfers?.attempts ?? 0) +
        (this.#watchers?.calls ?? 0) +
        this.#workloads.reduce((sum, { calls }) => sum + calls, 0),
      ok: of('ok'),
      unknown: of('unknown'),
      entries: this.#cluster.invariants.entries,
      compared: this.#moments?.compared ?? {},
      cluster: {
        ...factsOf(this.#shape, { gone: gone.length, lost: lost.length }),
        versions: this.#swarm.upgrades.isMixed ? 'two' : 'one',
        history: this.#historyMode
      }
    }
  }

  runWithFaults(ms: number): void {
    this.#cluster.boot()
    this.#fill(this.#cluster.clients[0] as SimulatedClient)
    for (const client of this.#cluster.clients) this.#work(this.#caller(client))
    if (this.#random.below(2) === 0) {
      this.#work(withChecks(this.#cluster, new HttpCaller(this.#cluster, this.#process)))
    }
    this.#increments?.start()
    this.#transfers?.start()
    this.#sets?.start()
    this.#transactions?.start()
    this.#followerReads?.start()
    this.#expiring?.start()
    this.#locks?.start()
    this.#libraryLocks?.start()
    this.#contention?.start()
    this.#watchers?.start()
    this.#scans?.start()
    this.#stableKeys?.start()
    this.#backups?.start()
    this.#staleReads?.start()
    this.#writeOrder?.start()
    this.#writeBatches?.start()
    this.#clears?.start()
    this.#busyCounters?.start()
    this.#moments?.start()
    // The swarm's faults are too short for a disk to count as slow.
    const disks = this.#sim.random.fork('lasting slow disk')
    const hasSlowDisk = disks.below(5) === 0
    // A race would soon make that disk fast again.
    const races = this.#sim.random.fork('races')
    const hasRaces = !hasSlowDisk && races.below(8) < 5
    if (hasRaces) this.#swarm.startRaces(races)
    // Some runs inject faults during bootstrap.
    if (this.#random.below(3) === 0) this.#swarm.startNow()
    else {
      this.#cluster.runTo(HEALTHY_MS_MAX, () => this.#cluster.isHealthy)
      if (hasRaces) this.#cluster.run(RACES_MS)
      this.#swarm.start()
    }
    const slow = hasSlowDisk ? drawSubset(disks, this.#cluster.nodes) : []
    setSyncMs(slow, drawSyncMs(disks, this.#shape.limits))
    this.#cluster.run(ms)
    setSyncMs(slow, 0)
  }

  /** Writes filler keys, so that snapshots have many chunks. */
  #fill(client: SimulatedClient): void {
    const count = this.#random.below(2) === 0 ? 0 : 10 + this.#random.below(100)
    for (let i = 0; i < count; i++) {
      const operation = { type: 'put', key: utf8(`filler${i}`), value: utf8(`${i}`) } as const
      client.call({ kind: 'mutate', operation }, TIMEOUT_MS, () => {})
    }
  }

  /** Ends the faults and waits for elections, calls and replication to finish. */
  recover(): void {
    const cluster = this.#cluster
    const { limits } = this.#shape
    this.#swarm.stop(this.#keepsAllNodes)
    // No transaction could finish with a step timeout below the round-trip time.
    if ((limits.stepMsMax ?? DEFAULT_STEP_MS) < DEFAULT_STEP_MS) cluster.network.resetLatency()
    const links = this.#sim.random.fork('broken link')
    if (links.below(2) === 0) {
      breakLinks(cluster, links)
      // A leader that has just lost its majority would still pass for one.
      cluster.run(electionTimeoutMs(cluster, limits))
    }
    this.#firewalls.replaceLostRelays()
    awaitRecovery(cluster, limits)
    this.#working = false
    this.#increments?.stop()
    this.#transfers?.stop()
    for (const workload of this.#workloads) workload.stop()
    settle(cluster, TIMEOUT_MS * 3, () => this.#unanswered)
    cluster.network.endReplays()
    for (const workload of this.#workloads) workload.readAll?.()
    const [client] = cluster.clients
    const caller = this.#caller(client as SimulatedClient)
    for (const repeats of [this.#increments, this.#transfers]) {
      if (repeats !== undefined) verifyIdempotentWorkload(cluster, caller, repeats, TIMEOUT_MS)
    }
    for (const key of this.#keys) this.#call(caller, key, { type: 'get' })
    settle(cluster, TIMEOUT_MS * 4, () => this.#unanswered)
    this.#moments?.finish()
    this.#watchers?.catchUp()
    settle(cluster, WATCHED_MS_MAX, () => this.#watchers?.behind)
    this.#watchers?.stop()
    const wide = this.#sim.random.fork('wide')
    if (wide.below(4) === 0 && hasDefaultLimits(this.#shape)) checkNobodyStarves(cluster, wide)
    const { logBytesMax, segmentBytes } = { ...NODE_LIMITS, ...limits }
    awaitQuiescence(cluster, logBytesMax + segmentBytes)
    this.#checkProgress(links)
  }

  /** Applies one kind of fault at a time to the idle cluster. No call may fail. */
  #checkProgress(links: Random): void {
    const cluster = this.#cluster
    const { limits, stateLimits } = this.#shape
    // The callers of one step can fill a tiny session table, which then rightly refuses the next.
    const awaitIdleSessions = (): void => {
      if (stateLimits.unusedMsMin !== undefined) cluster.run(2 * stateLimits.unusedMsMin)
    }
    if (links.below(2) === 0) checkProgressOnPoorLinks(cluster, links)
    checkDisksRecover(cluster)
    const disks = this.#sim.random.fork('slow disks')
    if (disks.below(4) === 0) checkProgressOnSlowDisks(cluster, disks, drawSyncMs(disks, limits))
    awaitIdleSessions()
    const space = this.#sim.random.fork('space')
    if (space.below(2) === 0) checkProgressOnLowDisks(cluster, this.#shape, space)
    awaitIdleSessions()
    const rows = this.#sim.random.fork('damaged rows')
    if (limits.scrubMs !== undefined) checkRepairOfAllReplicas(cluster, rows)
    awaitIdleSessions()
    const records = this.#sim.random.fork('damaged records')
    if (records.below(2) === 0) checkRepairOfAllLogs(cluster, records)
    else checkRepairOfLogEnd(cluster, records)
    awaitIdleSessions()
    const silence = this.#sim.random.fork('silence')
    checkProgressBesideSilence(cluster, silence)
    awaitRecovery(cluster, limits)
    awaitIdleSessions()
    const quotas = this.#sim.random.fork('quotas')
    if (quotas.below(3) === 0)
      checkRecoveryFromRefusedWrites(cluster, drawSubset(quotas, cluster.intactNodes))
  }

  get #unanswered(): string | undefined {
    const calls = this.#workloads.reduce((sum, { inFlight }) => sum + inFlight, this.#inFlight)
    return calls === 0 ? undefined : `${calls} calls have no answer`
  }

  #caller(client: SimulatedClient): Caller {
    return withChecks(this.#cluster, clientCaller(client))
  }

  /** Must follow `check`, which is more tolerant once a clock has been set. */
  checkDates(): void {
    const random = this.#sim.random.fork('dates')
    if (random.below(3) === 0) checkDatesFollowClocks(this.#cluster, random)
    this.#checkFrames()
  }

  /** Comes last, because its election could hide a stuck cluster from the other checks. */
  checkRefusals(): void {
    checkRefusedWrite(this.#cluster, this.#shape)
  }

  #checkFrames(): void {
    const [malformed] = this.#cluster.network.malformed
    if (malformed !== undefined) throw new Violation(`a node could not read a frame: ${malformed}`)
  }

  check(): void {
    this.#checkFrames()
    const strong = this.#history.filter(({ guarantee }) => guarantee === undefined)
    const verdict = checkLinearizable(strong)
    if (verdict.type !== 'linearizable') throw new Violation(verdict.message)
    const [violation] = checkFollowerReads(this.#history)
    if (violation !== undefined) throw new Violation(violation)
    const last = this.#history.slice(-this.#keys.length)
    const unread = last.filter(({ outcome }) => outcome.type !== 'ok')
    if (unread.length > 0)
      throw new Violation(`${unread.length} final reads failed after the faults ended`)
    this.#sets?.check()
    this.#writeOrder?.check()
    this.#writeBatches?.check()
    this.#busyCounters?.check()
    this.#locks?.check()
    this.#libraryLocks?.check()
    this.#contention?.check()
    this.#transactions?.check()
    this.#watchers?.check()
    const rate = Math.min(1, ...this.#cluster.nodes.map(({ clockRate }) => clockRate))
    this.#followerReads?.check(rate)
    this.#expiring?.check()
  }

  #work(caller: Caller): void {
    const next = (): void => {
      if (!this.#working) return
      const key = this.#keys[this.#random.below(this.#keys.length)] as string
      // Concurrent calls are batched into one entry, which must not change their results.
      let left = this.#random.below(6) === 0 ? 2 + this.#random.below(3) : 1
      for (let i = left; i > 0; i--) {
        const call = this.#drawCall()
        const readOptions = call.type === 'get' ? this.#drawConsistency() : undefined
        this.#call(caller, key, { ...call, ...readOptions }, () => {
          if (--left > 0) return
          this.#sim.schedule(this.#process, this.#random.below(200), 'next call', next)
        })
      }
    }
    this.#sim.schedule(this.#process, this.#random.below(500), 'first call', next)
  }

  #drawCall(): Call {
    const condition =
      this.#random.below(4) === 0 ? { ifRevision: this.#random.below(this.#values + 1) } : {}
    const drawn = this.#random.below(11)
    if (drawn < 4) return { type: 'get' }
    if (drawn < 7) return { type: 'put', value: `v${++this.#values}`, ...condition }
    if (drawn < 8) return { type: 'put', value: String(this.#random.below(100)), ...condition }
    if (drawn < 9) return { type: 'increment', by: 1 + this.#random.below(3) }
    if (drawn < 10) return { type: 'delete', ...condition }
    return { type: 'touch', ...condition }
  }

  #drawConsistency(): ReadOptions {
    if (this.#random.below(10) >= FOLLOWER_READS_OF_TEN) return {}
    return { consistency: this.#random.below(2) === 0 ? 'session' : 'eventual' }
  }

  #call(
    caller: Caller,
    key: string,
    request: Call & ReadOptions,
    done: () => void = () => {}
  ): void {
    const { consistency = 'strong', ...call } = request
    const called = this.#sim.now
    const { name, session } = caller
    this.#inFlight++
    const end = (result: Operation['outcome'], stalenessMs = 0): void => {
      this.#inFlight--
      const isLost = result.type === 'unknown' && call.type !== 'get'
      if (isLost) this.#unknown.set(key, (this.#unknown.get(key) ?? 0) + 1)
      const returned = result.type === 'unknown' ? undefined : this.#sim.now
      const seen = { client: name, session, key, called, returned, call, outcome: result }
      const followerRead =
        consistency === 'strong' ? {} : { guarantee: { consistency, stalenessMs } }
      this.#history.push({ ...seen, ...followerRead })
      this.#sim.trace(`${name} ${key} ${consistency} ${call.type} ${JSON.stringify(result)}`)
      done()
    }
    const isImpatient =
      this.#working &&
      this.#impatientEvery > 0 &&
      this.#random.below(this.#impatientEvery) === 0 &&
      (call.type === 'get' || (this.#unknown.get(key) ?? 0) < UNKNOWN_MAX)
    const waitsMs = isImpatient ? 1 + this.#random.below(IMPATIENT_MS_MAX) : TIMEOUT_MS
    const aborts = isImpatient && this.#random.below(2) === 0
    // A slow clock understates the staleness.
    const slowest = Math.min(1, ...this.#cluster.nodes.map(({ clockRate }) => clockRate))
    const stalenessOf = (outcome: CallOutcome): number =>
      outcome.ok && outcome.kind === 'get' ? outcome.stalenessMs / slowest : 0
    const cancel = caller.call(
      operationOf(key, call, consistency),
      aborts ? TIMEOUT_MS : waitsMs,
      (outcome) => end(outcomeOf(outcome), stalenessOf(outcome)),
      () => end({ type: 'unknown' })
    )
    if (aborts) this.#sim.schedule(caller.process, waitsMs, 'abort', cancel)
  }
}
