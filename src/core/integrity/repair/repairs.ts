import { probe } from '../../../base/platform/code-probe.ts'
import { type Coroutine, runCoroutine } from '../../../base/platform/coroutine.ts'
import { groupName, type LogId, type NodeId } from '../../../base/protocol/ids.ts'
import { FAILOVER_MS, RECENT_MS, RETRY_MS } from '../../../base/protocol/timing.ts'
import type { LogReplica } from '../../replication/log/log-replica.ts'
import type { Snapshots } from '../../replication/snapshots/snapshots.ts'
import type { NodeDeps } from '../../runtime/ports.ts'
import { unlessDamaged } from '../../state/rows/damage.ts'
import { Quarantine, type QuarantineMode } from '../../state/rows/quarantine.ts'
import { isOnlyVoter } from '../damaged-replicas.ts'
import { SNAPSHOT_REQUEST } from '../repair-frames.ts'
import type { StateVerifier } from '../state-verifier.ts'
import { LogRepair, type LogRepairDeps } from './log-repair.ts'
import { Quarantines, type QuarantinesDeps } from './quarantines.ts'
import { RowExchange } from './row-exchange.ts'

/** Each repair holds a few pages of rows in memory. */
const CONCURRENT_REPAIRS_MAX = 4
/** The pause after a failed attempt doubles within these bounds. */
const PAUSE_MS = { min: 250, max: 8_000 }

interface RepairsDeps
  extends Omit<LogRepairDeps, 'exchange' | 'findings'>,
    QuarantinesDeps,
    Pick<NodeDeps, 'timers'> {
  readonly verifier: StateVerifier
  readonly snapshots: Snapshots
  /** Whether an intact follower lacks the room to catch up from its log. */
  readonly wantsSnapshot: (replica: LogReplica) => boolean
  readonly onRowsRepaired: () => void
  readonly bootNonce: number
  /** Whether logs are being opened or closed, so that a partition may only seem to have none. */
  readonly isBusy: () => boolean
}

interface Job {
  readonly repair: LogRepair
  /** The number of checks in a row that have found nothing in this log. */
  readonly falseAlarms: number
  phase: 'waiting' | 'running' | 'repaired'
  failures: number
  retryAt: number
  /** Set once an attempt has failed although the log had a leader. */
  needsSnapshot: boolean
  /** The peers that were connected when the last attempt began. */
  asked?: readonly NodeId[]
  /** Since when no attempt has found a peer that could serve all keys. */
  unservedSince?: number | undefined
  mode?: QuarantineMode | undefined
}

/**
 * Repairs the damaged replicas of this node. It checks each again, and fetches the bad rows from
 * any peer, which needs no leader. If that fails, it also asks the leader for a snapshot. If no
 * peer is intact, the replica serves without those rows.
 */
export class Repairs {
  readonly counts = { rows: 0 }
  readonly exchange: RowExchange
  readonly #deps: RepairsDeps
  readonly #quarantines: Quarantines
  readonly #jobs = new Map<LogReplica, Job>()
  readonly #falseAlarms = new Map<LogId, { readonly count: number; readonly at: number }>()
  #snapshotsAt = 0

  constructor(deps: RepairsDeps) {
    const { damaged } = deps
    this.#deps = deps
    this.#quarantines = new Quarantines(deps)
    this.exchange = new RowExchange({ ...deps, isDistrusted: (log) => damaged.isDistrusted(log) })
  }

  tick(now: number): void {
    const { nodeReplicas } = this.#deps
    this.#quarantines.tick(now)
    this.start()
    if (now < this.#snapshotsAt) return
    this.#snapshotsAt = now + RETRY_MS
    for (const replica of nodeReplicas.logs()) this.#requestSnapshot(replica)
  }

  /** Starts the attempts that are due. */
  start(): void {
    const { nodeReplicas, damaged, isBusy } = this.#deps
    for (const replica of this.#jobs.keys())
      if (!damaged.isRepairable(replica)) this.#jobs.delete(replica)
    for (const replica of nodeReplicas.logs()) {
      if (!damaged.isRepairable(replica)) continue
      const job = this.#jobs.get(replica) ?? this.#addJob(replica)
      const hasNewLeader = !job.needsSnapshot && replica.leaderNode !== undefined
      const isDue = hasNewLeader || nodeReplicas.clock.monotonic() >= job.retryAt
      if (job.phase !== 'waiting' || !isDue || isBusy()) continue
      const running = [...this.#jobs.values()].filter(({ phase }) => phase === 'running')
      if (running.length < CONCURRENT_REPAIRS_MAX && nodeReplicas.diskSpace.level !== 'full')
        runCoroutine(this.#attempt(replica, job), () => this.#endIfImpossible(replica, job))
    }
  }

  /**
   * Returns the replicas whose stored state is intact again. The caller must close them at once,
   * and open them again as after a restart.
   */
  takeRepaired(): readonly LogReplica[] {
    const { isBusy } = this.#deps
    const repaired: LogReplica[] = []
    for (const [replica, job] of this.#jobs) {
      if (job.phase !== 'repaired' || isBusy() || this.#endIfImpossible(replica, job)) continue
      if (!job.repair.settleFindings()) job.phase = 'waiting'
      else {
        this.#finish(replica, job)
        repaired.push(replica)
      }
    }
    return repaired
  }

  /**
   * If damage recurs, the next check reads all partitions of the log. If it recurs again, its cause
   * is not in the rows, and a snapshot gets the first chance.
   */
  #addJob(replica: LogReplica): Job {
    const { nodeReplicas, damaged } = this.#deps
    const { states, group } = replica
    const now = nodeReplicas.clock.monotonic()
    const last = this.#falseAlarms.get(group)
    const falseAlarms = last !== undefined && now - last.at < RECENT_MS ? last.count : 0
    const trusted = falseAlarms === 0 && states.applied.index > 0 ? states.groups : []
    const deps = { ...this.#deps, exchange: this.exchange, findings: damaged.findings }
    const repair = new LogRepair(replica, trusted, deps)
    const needsSnapshot = falseAlarms > 1
    const retryAt = needsSnapshot ? now + PAUSE_MS.max : now
    const job: Job = { repair, falseAlarms, phase: 'waiting', failures: 0, retryAt, needsSnapshot }
    this.#jobs.set(replica, job)
    return job
  }

  *#attempt(replica: LogReplica, job: Job): Coroutine {
    const hadLeader = replica.leaderNode !== undefined
    job.phase = 'running'
    job.asked = this.#quarantines.connectedPeers(replica)
    const mayQuarantine = this.#mayQuarantine(replica, job)
    const mayServe = yield* unlessDamaged(job.repair.attempt())
    job.mode = mayQuarantine ? 'shared' : this.#modeOf(replica, job)
    // Without a result, the store has reported another block, which the next attempt includes.
    if (mayServe === undefined) job.phase = 'waiting'
    else if (mayServe && (job.mode || job.repair.losses.size === 0)) job.phase = 'repaired'
    else this.#onFailed(replica, job, hadLeader)
  }

  /** How the replica may serve without its lost rows now, if at all. */
  #modeOf(replica: LogReplica, job: Job): QuarantineMode | undefined {
    const { cache } = this.#deps
    if (this.#needsLostRow(replica, job)) return undefined
    if (isOnlyVoter(replica)) return 'alone'
    // An intact leader lacks these versions only because later entries replace them. Applying those
    // entries is tried once, before a snapshot.
    const mayCatchUp = [...job.repair.losses].every(
      ([group, { values, blocks }]) =>
        blocks.length === 0 &&
        values.every((one) => one.isProven || one.isAgreed) &&
        (job.repair.hasAgreedOnHeads || !cache.table(group).quarantine)
    )
    const hasIntactPeer = !this.#quarantines.isNeededBy(replica)
    const hasAskedLeader = job.asked?.some((node) => node === replica.leaderNode)
    return hasAskedLeader && hasIntactPeer && mayCatchUp ? 'catching-up' : undefined
  }

  #needsLostRow(replica: LogReplica, { repair }: Job): boolean {
    return this.#deps.damaged.needsLostRow(replica) && !repair.hasAgreedOnHeads
  }

  #mayQuarantine(replica: LogReplica, job: Job): boolean {
    const { nodeReplicas } = this.#deps
    const now = nodeReplicas.clock.monotonic()
    const isUseful =
      !isOnlyVoter(replica) &&
      this.#quarantines.isNeededBy(replica) &&
      !this.#needsLostRow(replica, job)
    job.unservedSince = isUseful ? (job.unservedSince ?? now) : undefined
    // An intact peer gets the time to be elected, so that no request fails needlessly.
    return now - (job.unservedSince ?? now) >= FAILOVER_MS * nodeReplicas.links.slowdown
  }

  #endIfImpossible(replica: LogReplica, job: Job): boolean {
    const { nodeReplicas, damaged } = this.#deps
    if (nodeReplicas.isStopped || !damaged.isRepairable(replica)) return true
    if (job.repair.isPossible) return false
    this.#onFailed(replica, job, true)
    return true
  }

  #onFailed(replica: LogReplica, job: Job, needsSnapshot: boolean): void {
    const { nodeReplicas, damaged, logger } = this.#deps
    const pauseMs = PAUSE_MS.min * 2 ** job.failures++
    job.phase = 'waiting'
    job.needsSnapshot ||= needsSnapshot
    job.retryAt = nodeReplicas.clock.monotonic() + Math.min(pauseMs, PAUSE_MS.max)
    if (pauseMs === PAUSE_MS.max && replica.leaderNode === undefined)
      logger.log('error', 'no intact copy is reachable', { reason: replica.damage ?? '' })
    damaged.stopIfOnlyVoter(replica)
  }

  #finish(replica: LogReplica, { repair, falseAlarms, asked = [], mode = 'shared' }: Job): void {
    const { nodeReplicas, cache, verifier, logger } = this.#deps
    const { groups, losses, writtenRows: rows } = repair
    probe('integrity: repairs a replica by its rows')
    if (losses.size === 0 || mode === 'catching-up')
      logger.log('info', 'replica repaired', { log: groupName(replica.group), rows })
    this.#jobs.delete(replica)
    this.counts.rows += rows
    if (rows > 0) this.#deps.onRowsRepaired()
    const count = repair.hasFoundDamage ? 0 : falseAlarms + 1
    this.#falseAlarms.set(replica.group, { count, at: nodeReplicas.clock.monotonic() })
    cache.revert(groups)
    for (const [group, lost] of losses)
      this.#quarantines.begin(group, new Quarantine(lost, mode), asked)
    verifier.onRepaired(groups)
  }

  #requestSnapshot(replica: LogReplica): void {
    const { damage, leaderNode, installing, group } = replica
    if (leaderNode === undefined || installing) return
    if (damage === undefined && !this.#deps.wantsSnapshot(replica)) return
    const job = this.#jobs.get(replica)
    if (job === undefined || (job.needsSnapshot && job.phase !== 'repaired'))
      this.#deps.relays.send(leaderNode, SNAPSHOT_REQUEST.encode(group))
  }

  onSnapshotRequest(peer: NodeId, log: LogId): void {
    const { snapshots, nodeReplicas } = this.#deps
    const leader = nodeReplicas.getLog(log)
    if (!leader?.isLeader) return
    for (const { replica, node } of leader.raft.configuration.members) {
      if (node === peer) snapshots.request(leader, [replica])
    }
  }
}
