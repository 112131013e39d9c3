import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { OperatorChange, PlacementStatus } from '../../../base/protocol/cluster/operation.ts'
import type { ClusterView } from '../../../base/protocol/cluster/view.ts'
import { errorOf, failure, invalid } from '../../../base/protocol/errors.ts'
import {
  groupOfPartition,
  type LogId,
  type NodeId,
  SYSTEM_GROUP
} from '../../../base/protocol/ids.ts'
import type { KeyLocation, MovePlan } from '../../../base/protocol/inspection/api.ts'
import { MOVE_RATE_AUTO } from '../../../base/protocol/limits.ts'
import { runCall } from '../../../client/calls/promises.ts'
import { computePlan, copiesOf } from '../../../core/placement/status/preview.ts'
import { readSizes } from './figures.ts'
import type { Survey } from './survey.ts'

/** The estimated fixed cost of a replica move: the time for its Raft configuration changes. */
const MOVE_MS = 500
/** What the rate `auto` is assumed to reach. */
const AUTO_BYTES_PER_SECOND = 32 * 1024 * 1024
/** A busy node is asked again, because a plan is not refreshed until the cluster changes. */
const SIZE_ATTEMPTS = 3
/**
 * A no-op change that makes `computePlan` compute a new plan. With no changes, `computePlan` would
 * only list the running and waiting moves.
 */
const NO_CHANGE: OperatorChange = { type: 'set', settings: {} }

export interface PlanRequest {
  readonly changes: readonly OperatorChange[]
  /** The zone of each node to add. */
  readonly added: readonly string[]
}

type SizedMove = Omit<MovePlan['moves'][number], 'sentBytes' | 'running'>

const groupOf = (partition: number | null) =>
  partition === null ? SYSTEM_GROUP : groupOfPartition(partition)

export async function readPlan(survey: Survey, { changes, added }: PlanRequest): Promise<MovePlan> {
  const options = { timeoutMs: survey.remainingMs }
  const { placement } = await runCall(survey.deps, { kind: 'prospect' }, options)
  const planned = computePlan(
    withAddedNodes(placement, added),
    added.length > 0 ? [NO_CHANGE, ...changes] : changes
  )
  if ('code' in planned) throw errorOf(planned)
  const groups = planned.moves.map(({ partition }) => groupOf(partition))
  const sizes = await readSizes(
    survey,
    groups.filter((group) => group !== SYSTEM_GROUP),
    SIZE_ATTEMPTS
  )
  const sizeUnknown = planned.moves.some(
    (move) => copiesOf(move) > 0 && sizes.bytes[move.partition ?? 0] === null
  )
  const sized = planned.moves.map((move) => {
    return { ...move, bytes: copiesOf(move) * (sizes.bytes[move.partition ?? 0] ?? 0) }
  })
  const moves = withProgress(sized, placement.view)
  return {
    moves,
    nodes: planned.nodes,
    logs: planned.logs,
    copies: moves.reduce((sum, move) => sum + copiesOf(move), 0),
    bytes: remainingBytes(moves),
    estimatedMs: estimateMs(moves, placement.view),
    ...(sizeUnknown && { sizeUnknown })
  }
}

/** Returns `placement` with one hypothetical node per element of `zones`. */
function withAddedNodes(placement: PlacementStatus, zones: readonly string[]): PlacementStatus {
  const { view } = placement
  const added = zones.map((zone, i) => {
    return { id: `new-${i + 1}`, storeId: '', addresses: [], http: '', zone, state: 'up' } as const
  })
  const map = { ...view.map, nodes: [...view.map.nodes, ...added] }
  return { ...placement, view: { ...view, map } }
}

const logOfMove = ({ placements }: ClusterMap, { partition }: SizedMove): LogId =>
  placements[groupOf(partition)]?.log ?? groupOf(partition)

/** A log's host reports the bytes of its snapshots, which carry one partition after another. */
export function withProgress(
  moves: readonly SizedMove[],
  { map, moving }: Pick<ClusterView, 'map' | 'moving'>
): MovePlan['moves'] {
  const unassigned = new Map(moving.map(({ group, sentBytes }) => [group, sentBytes]))
  const last = new Map(moves.map((move) => [logOfMove(map, move), move]))
  return moves.map((move) => {
    const log = logOfMove(map, move)
    const rest = unassigned.get(log)
    if (rest === undefined) return { ...move, sentBytes: 0, running: false }
    // The sizes are estimates, so the last partition takes whatever remains.
    const sentBytes = last.get(log) === move ? rest : Math.min(rest, move.bytes)
    unassigned.set(log, rest - sentBytes)
    return { ...move, bytes: Math.max(move.bytes, sentBytes), sentBytes, running: true }
  })
}

const remainingBytes = (moves: MovePlan['moves']): number =>
  moves.reduce((sum, { bytes, sentBytes }) => sum + bytes - sentBytes, 0)

/**
 * Estimates how long the moves will take. Each node has one rate limit for the snapshots of all
 * groups that it leads, and at most `movesMax` logs move at once. The partitions of a log that go
 * to the same nodes move as one log.
 */
export function estimateMs(
  moves: MovePlan['moves'],
  { map, leaders }: Pick<ClusterView, 'map' | 'leaders'>
): number {
  const { movesMax, moveBytesPerSecond } = map.settings
  const rate = moveBytesPerSecond === MOVE_RATE_AUTO ? AUTO_BYTES_PER_SECOND : moveBytesPerSecond
  const bySender = Map.groupBy(moves, ({ partition }) => leaders[groupOf(partition)])
  const logs = new Set(moves.map((move) => `${logOfMove(map, move)} ${move.to.toSorted()}`))
  const bytes = Math.max(
    remainingBytes(moves) / movesMax,
    ...Array.from(bySender.values(), remainingBytes)
  )
  return Math.ceil((1_000 * bytes) / rate) + Math.ceil(logs.size / movesMax) * MOVE_MS
}

/** Resolves once `node` leads the partition. It stays the leader until the next election. */
export async function transferLeader(
  survey: Survey,
  partition: number,
  node: NodeId
): Promise<KeyLocation> {
  checkTransfer(survey, partition, node)
  const query = { group: groupOfPartition(partition), node }
  const message =
    `node ${node} has not taken over partition ${partition} in time; ` +
    'it may be lagging, its disk may be slow or almost full, or the partition may have no majority'
  for (;;) {
    // Notify the target node before asking the current leader to transfer. Otherwise the target
    // would pass the leadership on to the partition's preferred leader.
    const report = await survey.node(node, 'lead', query)
    if (report?.isLeader) return { partition, leader: node }
    if (report !== undefined) await survey.node(survey.deps.leaderOf(query.group), 'lead', query)
    await survey.pauseOrFail(failure('unknown_outcome', message, 'unknown'))
  }
}

function checkTransfer({ map, deps }: Survey, partition: number, node: NodeId): void {
  const nodes = map.placements[groupOfPartition(partition)]?.members.map((member) => member.node)
  if (nodes === undefined)
    throw invalid(
      `there is no partition ${partition}; the highest partition number is ` +
        `${map.settings.partitions - 1}`
    )
  if (!map.nodes.some(({ id }) => id === node))
    throw errorOf(failure('unknown_node', `there is no node ${JSON.stringify(node)}`))
  if (!nodes.includes(node)) {
    throw invalid(
      `node ${node} has no replica of partition ${partition}; choose one of ${nodes.join(', ')}`
    )
  }
  if (!deps.isLinked(node)) throw errorOf(failure('unavailable', `node ${node} is unreachable`))
}
