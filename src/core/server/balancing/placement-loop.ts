import { probe } from '../../../base/platform/code-probe.ts'
import { changingLogs } from '../../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap, Member } from '../../../base/protocol/cluster/map.ts'
import type { PlacementChange, PlacementStatus } from '../../../base/protocol/cluster/operation.ts'
import { type GroupMove, movesBetween } from '../../../base/protocol/cluster/view.ts'
import type { Delay } from '../../../base/protocol/health/delays.ts'
import type { HealthReport } from '../../../base/protocol/health/report.ts'
import { type GroupId, type NodeId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { TIMEOUT_MS_DEFAULT } from '../../../base/protocol/limits.ts'
import { isServedVersion } from '../../../base/protocol/links/handshake.ts'
import { STATUS_MOVES_MAX } from '../../../base/protocol/links/node-messages.ts'
import { CHECK_MS, TICK_MS } from '../../../base/protocol/timing.ts'
import type { RequestRouter } from '../../../client/routing/request-router.ts'
import type { ReplicaServices } from '../../local-replicas/replica-services.ts'
import type { Calendar } from '../../mesh/time/calendar.ts'
import { LogChanger, type LogChangerDeps } from '../../placement/log-changes/log-changer.ts'
import { LogSizes, type SharingLimits } from '../../placement/log-changes/log-sizes.ts'
import { MERGE_SYNC_MS_MAX } from '../../placement/log-changes/merge-trial.ts'
import { MembershipChanger } from '../../placement/moves/membership-change.ts'
import { PlacementDriver } from '../../placement/placement-driver.ts'
import { type DelayHealth, DelayTracker } from '../../placement/status/delay-tracker.ts'
import type { Configuration, Term } from '../../raft/types.ts'
import type { NodeReplicas } from '../../replication/node-replicas.ts'
import type { Replica } from '../../replication/replica.ts'
import { leaderCommand } from '../../replication/replies.ts'
import type { NodeDeps } from '../../runtime/ports.ts'

/**
 * While moves are pending, the minimum time between placement changes. Each change makes all nodes
 * save the map and all clients fetch it.
 */
const AFTER_CHANGE_MS = 250
/**
 * Moves advance up to this many times per tick, STEP_MS apart, because each move needs at least
 * four steps.
 */
const STEPS_PER_TICK = 4
const STEP_MS = TICK_MS / STEPS_PER_TICK
/**
 * Moves are polled at the fast rates (STEP_MS and AFTER_CHANGE_MS) only for this long after a
 * change. A move that takes longer gains little from them.
 */
const SMALL_MOVE_MS_MAX = 5_000

type NodeChecks = Pick<
  DelayHealth,
  | 'failureOf'
  | 'flushMsOf'
  | 'isCurrent'
  | 'isLastRelay'
  | 'isVerified'
  | 'isWorking'
  | 'roomBytesOf'
  | 'snapshotsFrom'
>

interface PlacementLoopDeps extends Pick<NodeDeps, 'clock' | 'timers'> {
  readonly self: NodeId
  readonly nodeReplicas: NodeReplicas
  readonly localClient: RequestRouter
  readonly moveTracker: MoveTracker
  readonly calendar: Pick<Calendar, 'correctionOf'>
  readonly map: () => ClusterMap | undefined
  readonly health: NodeChecks & {
    readonly reports: readonly HealthReport[]
    slowSyncMsOf(node: NodeId): number | undefined
  }
  readonly isDamaged: (node: NodeId, group: GroupId) => boolean
  readonly hasDiskSpace: (node: NodeId) => boolean
  readonly services: Pick<ReplicaServices, 'snapshots' | 'flusher' | 'cache'>
  readonly limits: SharingLimits & { readonly balanceAfterMs: number }
  /** Sends this node's status to the leader of the system group now. */
  readonly reportToDriver: () => void
}

/** The part of a node's status that describes the groups it leads. */
interface LeaderReport {
  readonly epoch: number
  readonly led: readonly (readonly [GroupId, Term])[]
  /** The groups whose Raft configuration differs from the cluster map of `epoch`. */
  readonly moving: readonly GroupId[]
  readonly moves: readonly GroupMove[]
  readonly waiting: number
}

interface GroupReport {
  readonly node: NodeId
  readonly term: Term
  readonly isMoving: boolean
  readonly report: LeaderReport
}

/**
 * Changes the membership of the groups that this node leads until it matches the cluster map. On
 * the leader of the system group it also runs the placement driver, which changes the map.
 */
export class PlacementLoop {
  readonly onlyWhileServing = true
  readonly #deps: PlacementLoopDeps & NodeChecks & Pick<DelayHealth, 'isTooSlowToMerge'>
  readonly #membershipChanger: MembershipChanger
  readonly #logChanger: LogChanger
  readonly #logSizes: LogSizes
  /** These two are dropped with the leadership of the system group, which outdates them. */
  #activeDriver: PlacementDriver | undefined
  #delayTracker: DelayTracker | undefined
  #missingRoom: ReadonlyMap<NodeId, number> = new Map()
  #measureAt = 0
  #decideAt = 0
  /** The number of groups waiting to move, as of the last decision. */
  #waiting = 0
  #isProposing = false
  #proposedAt = Number.NEGATIVE_INFINITY
  #reported = { summary: '', at: 0 }

  constructor(deps: PlacementLoopDeps) {
    const { health } = deps
    this.#deps = {
      ...deps,
      failureOf: (node) => health.failureOf(node),
      flushMsOf: (node) => health.flushMsOf(node),
      isCurrent: (node, log) => health.isCurrent(node, log),
      isLastRelay: (map, node) => health.isLastRelay(map, node),
      isTooSlowToMerge: (node) => (health.slowSyncMsOf(node) ?? 0) > MERGE_SYNC_MS_MAX,
      isVerified: (node) => health.isVerified(node),
      isWorking: (node) => health.isWorking(node),
      roomBytesOf: (node) => deps.limits.sizeFactor * health.roomBytesOf(node),
      snapshotsFrom: (node) => health.snapshotsFrom(node)
    }
    this.#membershipChanger = new MembershipChanger(this.#deps)
    const logDeps = { ...this.#deps, ...deps.services, send: this.#send }
    this.#logChanger = new LogChanger(logDeps)
    this.#logSizes = new LogSizes(logDeps)
  }

  get #driver(): PlacementDriver {
    this.#activeDriver ??= new PlacementDriver(this.#deps.limits.balanceAfterMs)
    return this.#activeDriver
  }

  /** Undefined unless this node leads the system group. */
  get delays(): readonly Delay[] | undefined {
    return this.#delayTracker?.latest
  }

  /** The disk space that nodes lack for the waiting moves. Known where `delays` is. */
  get missingRoom(): ReadonlyMap<NodeId, number> | undefined {
    return this.#delayTracker && this.#missingRoom
  }

  get report(): LeaderReport {
    const led: [GroupId, number][] = []
    for (const replica of this.#deps.nodeReplicas.replicas()) {
      // Until it is current, a leader may be yet to learn that the partition has left its log.
      const { isCurrent, states } = replica.log
      if (isCurrent && states.release === undefined) led.push([replica.group, replica.term])
    }
    const moving = this.#membershipChanger.moving.flatMap((log) => [...log.replicas()])
    // Hosts come first, because their details also describe guests that exceed the limit.
    const detailed = moving.toSorted((a, b) => Number(isGuest(a)) - Number(isGuest(b)))
    return {
      epoch: this.#deps.map()?.epoch ?? 0,
      led,
      moving: moving.map(({ group }) => group),
      moves: detailed.slice(0, STATUS_MOVES_MAX).map(({ group, raft }) => ({
        group,
        members: reportedMembers(raft.configuration),
        sentBytes: this.#deps.services.snapshots.sentBytes(group)
      })),
      waiting: this.#waiting
    }
  }

  /** Call it on the system group's leader, with its current map. */
  placementStatus(map: ClusterMap): Omit<PlacementStatus, 'view'> {
    const { self, moveTracker } = this.#deps
    moveTracker.onReport(self, this.report)
    return {
      waiting: this.#driver.pendingMoves(map),
      isConfirmed: map.placements.every(({ group }) => moveTracker.isReported(group, map.epoch)),
      isSettled:
        !this.#driver.changesLogs(map) &&
        map.placements.every(({ group }) => moveTracker.isSettled(group, map.epoch))
    }
  }

  tick(now: number): void {
    const { self, nodeReplicas, moveTracker, isWorking, map: latest } = this.#deps
    const map = latest()
    if (map === undefined || !isServedVersion(map.clusterVersion)) return
    moveTracker.onMap(map)
    this.#advanceMoves(STEPS_PER_TICK)
    if (now >= this.#measureAt) {
      this.#measureAt = now + CHECK_MS
      this.#logSizes.tick(map, now)
    }
    if (nodeReplicas.get(SYSTEM_GROUP)?.raft.committedInTerm !== true) {
      this.#activeDriver = undefined
      this.#waiting = 0
      this.#delayTracker = undefined
      return
    }
    this.#driver.observeNodes({ map, now, isWorking })
    const sinceChangeMs = now - this.#proposedAt
    const isMoving =
      (this.#waiting > 0 || changingLogs(map).size > 0) && sinceChangeMs < SMALL_MOVE_MS_MAX
    const isDue = now >= this.#decideAt || (isMoving && sinceChangeMs >= AFTER_CHANGE_MS)
    if (!isDue || this.#isProposing) return
    this.#decideAt = now + CHECK_MS
    moveTracker.onReport(self, this.report)
    this.#decide(map, now)
  }

  /** Returns whether this node takes part in a split or a merge. */
  advanceLogChanges(): boolean {
    const map = this.#deps.map()
    return map !== undefined && !this.#deps.nodeReplicas.isStopped && this.#logChanger.advance(map)
  }

  /**
   * Advances the running moves. Reports any progress immediately, because the placement driver
   * waits for that report before it starts further moves.
   */
  #advanceMoves(steps: number): void {
    const { nodeReplicas, clock, timers, reportToDriver } = this.#deps
    const map = this.#deps.map()
    if (nodeReplicas.isStopped || map === undefined) return
    const moving = this.#membershipChanger.tick(map).map(({ group }) => group)
    const changesLogs = this.advanceLogChanges()
    const summary = `${map.epoch} ${moving}`
    if (summary !== this.#reported.summary) {
      this.#reported = { summary, at: clock.monotonic() }
      reportToDriver()
    }
    const isRecent = clock.monotonic() - this.#reported.at < SMALL_MOVE_MS_MAX
    if ((moving.length > 0 || changesLogs) && isRecent && steps > 1) {
      timers.after(STEP_MS, () => this.#advanceMoves(steps - 1))
    }
  }

  #decide(map: ClusterMap, now: number): void {
    const { nodeReplicas, moveTracker } = this.#deps
    if (nodeReplicas.get(SYSTEM_GROUP)?.state.clusterMap()?.epoch !== map.epoch) return
    const isSettled = (group: GroupId): boolean | undefined =>
      moveTracker.isSettled(group, map.epoch)
    const waiting = this.#driver.pendingMoves(map)
    this.#waiting = waiting.length
    const isMoving = (group: GroupId): boolean => moveTracker.isMoving(group)
    const votersInMove = (group: GroupId) => moveTracker.votersInMove(group)
    this.#missingRoom = this.#driver.missingRoom(map, waiting)
    const lacksRoom = (node: NodeId): boolean =>
      this.#missingRoom.has(node) || this.#driver.wasOverfilled(node, now)
    const logs = { isSettled, isMoving, votersInMove, footprintOf: this.#footprints() }
    const health = { ...this.#deps, ...logs, map, now, lacksRoom }
    const merges = this.#driver.pendingMerges(map)
    this.#delayTracker ??= new DelayTracker()
    this.#delayTracker.update(health, { running: moveTracker.movesIn(map), waiting, merges })
    const change = this.#deps.calendar.correctionOf(map) ?? this.#driver.decide(health)
    if (change !== undefined) this.#propose(change)
  }

  #footprints(): DelayHealth['footprintOf'] {
    const { health, limits } = this.#deps
    const reported = health.reports.flatMap(({ space }) => space?.footprints ?? [])
    const byLog = new Map(reported.map((footprint) => [footprint.log, footprint]))
    return (log) => {
      const found = byLog.get(log)
      if (found === undefined) return undefined
      const bytes = limits.sizeFactor * (found.dataBytes + found.historyDiskBytes)
      return { bytes, copiedBytes: limits.sizeFactor * found.copiedBytes }
    }
  }

  /** Proposes `change` once. After a failure, the driver decides again from the unchanged map. */
  #propose(change: PlacementChange): void {
    this.#isProposing = true
    this.#proposedAt = this.#deps.clock.monotonic()
    this.#send(SYSTEM_GROUP, { type: 'change-cluster', change }, (result) => {
      this.#isProposing = false
      if (result === undefined) probe('server: a placement change fails')
    })
  }

  readonly #send: LogChangerDeps['send'] = (group, operation, done) => {
    const { localClient } = this.#deps
    // A command that takes longer still takes effect, and the next step starts from the map.
    const options = { timeoutMs: TIMEOUT_MS_DEFAULT, trace: 'steward' }
    const call =
      operation.type === 'change-cluster'
        ? ({ kind: 'mutate', group, operation } as const)
        : ({ kind: 'forward', group, command: leaderCommand(operation) } as const)
    localClient.call(call, options, (outcome) => done(outcome.ok ? outcome.result : undefined))
  }
}

const isGuest = ({ group, log }: Replica): boolean => group !== log.group

/**
 * The members for status output. During joint consensus, only the outgoing voters count as voters,
 * because the group needs their majority; the placement in the map names the others.
 */
function reportedMembers({ members, joint }: Configuration): readonly Member[] {
  if (joint === undefined) return members
  return members.map((member) => ({ ...member, voter: joint.outgoing.includes(member.replica) }))
}

/** Tracks moves in progress from the leaders' reports, which can be a second old. */
export class MoveTracker {
  readonly #groups = new Map<GroupId, GroupReport>()
  /** The latest report of each node. Only its groups can have an entry of that node. */
  readonly #reports = new Map<NodeId, LeaderReport>()
  /** The members that each group had before the map of `epoch` gave it a new node. */
  readonly #former = new Map<GroupId, { readonly epoch: number; readonly move: GroupMove }>()
  #map: ClusterMap | undefined

  onMap(map: ClusterMap): void {
    const previous = this.#map
    if (previous !== undefined && previous.epoch >= map.epoch) return
    this.#map = map
    for (const move of movesBetween(previous ?? map, map))
      this.#former.set(move.group, { epoch: map.epoch, move })
  }

  onReport(node: NodeId, report: LeaderReport): void {
    this.forget(node)
    this.#reports.set(node, report)
    const isMoving = new Set(report.moving)
    for (const [group, term] of report.led) {
      if ((this.#groups.get(group)?.term ?? 0) > term) continue
      this.#groups.set(group, { node, term, isMoving: isMoving.has(group), report })
    }
  }

  forget(node: NodeId): void {
    for (const [group] of this.#reports.get(node)?.led ?? []) {
      if (this.#groups.get(group)?.node === node) this.#groups.delete(group)
    }
    this.#reports.delete(node)
  }

  /** Whether the members of `group` match the map of `epoch`; undefined if no leader is known. */
  isSettled(group: GroupId, epoch: number): boolean | undefined {
    const entry = this.#groups.get(group)
    return entry && !entry.isMoving && entry.report.epoch >= epoch
  }

  /** Whether the leader of `group` has reported on the map of `epoch`. */
  isReported(group: GroupId, epoch: number): boolean {
    return (this.#groups.get(group)?.report.epoch ?? 0) >= epoch
  }

  isMoving(group: GroupId): boolean {
    return this.#groups.get(group)?.isMoving === true
  }

  votersInMove(group: GroupId): readonly NodeId[] | undefined {
    const move = this.#groups.get(group)?.report.moves.find((one) => one.group === group)
    return move?.members.filter(({ voter }) => voter).map(({ node }) => node)
  }

  /** Includes the moves that `map` has begun since the reports of their leaders. */
  movesIn(map: ClusterMap): readonly GroupMove[] {
    this.onMap(map)
    return map.placements.flatMap(({ group, members, log = group }) => {
      const entry = this.#groups.get(group)
      if (entry === undefined) return []
      const former = this.#former.get(group)
      if (!entry.isMoving) return former && entry.report.epoch < former.epoch ? former.move : []
      const moveOf = (id: GroupId) => entry.report.moves.find((move) => move.group === id)
      return moveOf(group) ?? { group, members: moveOf(log)?.members ?? members, sentBytes: 0 }
    })
  }

  get waiting(): number {
    return this.#groups.get(SYSTEM_GROUP)?.report.waiting ?? 0
  }
}
