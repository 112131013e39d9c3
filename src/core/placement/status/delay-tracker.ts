import { placementOf } from '../../../base/protocol/cluster/log-placement.ts'
import type { Merge, PlacementTarget } from '../../../base/protocol/cluster/operation.ts'
import type { GroupMove } from '../../../base/protocol/cluster/view.ts'
import { type Delay, type DelayCause, isBlocked } from '../../../base/protocol/health/delays.ts'
import { type GroupId, type NodeId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { FAILOVER_MS } from '../../../base/protocol/timing.ts'
import type { ClusterHealth } from '../cluster-health.ts'
import { type MergeTrialDeps, slowToFlush } from '../log-changes/merge-trial.ts'
import { type Receiver, type SnapshotHealth, SnapshotRestarts } from './snapshot-restarts.ts'

/** Long enough for a replica to install a large snapshot, during which nothing is sent. */
const NO_PROGRESS_MS = 60_000

export interface DelayHealth
  extends ClusterHealth,
    SnapshotHealth,
    Pick<MergeTrialDeps, 'flushMsOf'> {
  /** Why the node is not working, if it is not. */
  readonly failureOf: (node: NodeId) => DelayCause | undefined
  readonly isVerified: (node: NodeId) => boolean
  /** Whether moves avoid the node, because a copy would not fit on its disk, or did not. */
  readonly lacksRoom: (node: NodeId) => boolean
}

export interface PendingMerge extends Merge {
  readonly keepsTimingOut: boolean
}

export interface PendingWork {
  readonly running: readonly GroupMove[]
  readonly waiting: readonly PlacementTarget[]
  readonly merges: readonly PendingMerge[]
}

type Reason = Pick<Delay, 'cause' | 'node'>
type Item = Omit<Delay, 'count'>

const QUEUED: Reason = { cause: 'queued' }
const NO_LEADER: Reason = { cause: 'no-leader' }

const keyOf = ({ work, cause, node }: Item): string => `${work} ${cause} ${node}`
/** A node may alternate between faults, as a very slow disk does between slow and stalled. */
const blockerOf = ({ work, cause, node }: Item): string => `${work} ${node ?? cause}`

/** Runs beside the placement driver, and finds out why work waits. */
export class DelayTracker {
  readonly #restarts = new SnapshotRestarts()
  #latest: readonly Delay[] = []
  #seenSince = new Map<string, number>()
  #progress = { summary: '', at: 0 }

  /** Blocked work comes first. */
  get latest(): readonly Delay[] {
    return this.#latest
  }

  /** Call it about once a second. */
  update(health: DelayHealth, { running, waiting, merges }: PendingWork): void {
    const { now } = health
    const standstill = this.#standstill(running, now)
    const restarting = this.#restarts.update(health).filter(({ node }) => health.isWorking(node))
    const restartIn = ({ group }: GroupMove): Reason | undefined =>
      restarting.filter(({ log }) => log === logIdOf(health, group)).map(reasonOfRestart)[0]
    const itemsOf = (work: Item['work'], reasons: readonly (Reason | undefined)[]): Item[] =>
      reasons.flatMap((reason) => (reason === undefined ? [] : [{ work, ...reason }]))
    const ofMoves = [
      ...running.map((move) => reasonOfRunning(health, move) ?? restartIn(move) ?? standstill),
      ...waiting.map((move) => reasonOfWaiting(health, move))
    ]
    const ofMerges = merges.map((merge) => reasonOfMerge(health, merge))
    const ofCatchUps = restarting.filter(({ log }) => !health.isMoving(log)).map(reasonOfRestart)
    const items = [
      ...itemsOf('move', ofMoves),
      ...itemsOf('merge', ofMerges),
      ...itemsOf('removal', reasonsOfRemovals(health)),
      ...itemsOf('catch-up', ofCatchUps)
    ]
    const blockers = items.filter(isBlocked).map(blockerOf)
    this.#seenSince = new Map(blockers.map((key) => [key, this.#seenSince.get(key) ?? now]))
    const isLasting = (key: string): boolean =>
      now - (this.#seenSince.get(key) ?? now) >= FAILOVER_MS
    this.#latest = [...Map.groupBy(items, keyOf)]
      .map(([, same]) => ({ ...(same[0] as Item), count: same.length }))
      .filter((delay) => !isBlocked(delay) || isLasting(blockerOf(delay)))
      .sort((a, b) => Number(isBlocked(b)) - Number(isBlocked(a)))
  }

  /** Looks at all moves together, because the transfers of a node take turns. */
  #standstill(running: readonly GroupMove[], now: number): Reason | undefined {
    const summary = JSON.stringify(running)
    if (summary !== this.#progress.summary) this.#progress = { summary, at: now }
    return now - this.#progress.at >= NO_PROGRESS_MS ? { cause: 'no-progress' } : undefined
  }
}

function reasonOfRunning(health: DelayHealth, { group, members }: GroupMove): Reason | undefined {
  const wanted = nodesOf(health, group)
  const voters = members.filter(({ voter }) => voter).map(({ node }) => node)
  const added = wanted.filter((node) => !voters.includes(node))
  const faultAt = (node: NodeId) => faultOf(health, node, group)
  const lacksMajority = 2 * wanted.filter(health.isWorking).length <= wanted.length
  const fault = firstOf(added, faultAt) ?? firstOf(lacksMajority ? wanted : [], health.failureOf)
  if (fault !== undefined || wanted.length >= voters.length) return fault
  const unverified = wanted.filter((node) => health.isWorking(node) && !health.isVerified(node))
  return firstOf(unverified, (node) => faultAt(node) ?? 'verifying')
}

const reasonOfRestart = ({ node }: Receiver): Reason => ({ cause: 'snapshot-restarts', node })

function reasonOfWaiting(health: DelayHealth, { group, nodes }: PlacementTarget): Reason {
  if (health.isSettled(group) === undefined) return NO_LEADER
  const held = nodesOf(health, group)
  const added = nodes.filter((node) => !held.includes(node))
  const causeAt = (node: NodeId): DelayCause | undefined =>
    faultOf(health, node, group) ?? (health.lacksRoom(node) ? 'low-disk' : undefined)
  return firstOf(added, causeAt) ?? QUEUED
}

function reasonOfMerge(health: DelayHealth, { log, into, keepsTimingOut }: PendingMerge): Reason {
  const causeAt = (node: NodeId): DelayCause | undefined =>
    faultOf(health, node, log) ??
    faultOf(health, node, into) ??
    (health.isTooSlowToMerge(node) ? 'slow-disk' : undefined)
  const fault = firstOf(nodesOf(health, log), causeAt)
  if (fault !== undefined) return fault
  if (keepsTimingOut) return reasonOfTimeouts(health, log)
  return [log, into].some((group) => health.isSettled(group) === undefined) ? NO_LEADER : QUEUED
}

function reasonOfTimeouts(health: DelayHealth, log: GroupId): Reason {
  const nodes = nodesOf(health, log)
  return (
    firstOf(nodes, (node) => (health.isCurrent(node, log) ? undefined : 'lagging-replica')) ??
    firstOf(slowToFlush(nodes, health.flushMsOf), () => 'slow-disk') ?? { cause: 'timed-out' }
  )
}

/** A removal also waits for all moves, which have reasons of their own. */
function reasonsOfRemovals({ map, isSettled, isLastRelay }: DelayHealth): readonly Reason[] {
  return map.nodes.flatMap(({ id, state }): readonly Reason[] => {
    if (state !== 'removing') return []
    if (isLastRelay(map, id)) return [{ cause: 'last-relay', node: id }]
    return map.placements.some(({ group }) => isSettled(group) === undefined) ? [NO_LEADER] : []
  })
}

function faultOf(health: DelayHealth, node: NodeId, group: GroupId): DelayCause | undefined {
  if (!health.isWorking(node)) return health.failureOf(node)
  if (group !== SYSTEM_GROUP && !health.hasDiskSpace(node)) return 'low-disk'
  return health.isDamaged(node, logIdOf(health, group)) ? 'damaged-replica' : undefined
}

function firstOf(
  nodes: readonly NodeId[],
  causeAt: (node: NodeId) => DelayCause | undefined
): Reason | undefined {
  for (const node of nodes) {
    const cause = causeAt(node)
    if (cause !== undefined) return { cause, node }
  }
  return undefined
}

const nodesOf = ({ map }: ClusterHealth, group: GroupId): readonly NodeId[] =>
  placementOf(map, group)?.members.map(({ node }) => node) ?? []

const logIdOf = ({ map }: ClusterHealth, group: GroupId): GroupId =>
  placementOf(map, group)?.log ?? group
