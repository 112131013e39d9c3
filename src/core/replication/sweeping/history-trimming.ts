import type { ClusterMap } from '../../../base/protocol/cluster-map.ts'
import { historyBytesOf, historyMsOf } from '../../../base/protocol/history.ts'
import type { HistoryOperation } from '../../../base/protocol/history-operation.ts'
import { type NodeId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { resultUnlessDamaged } from '../../state/damage.ts'
import { type PartitionHistory, TRIM_ROWS_MAX } from '../../state/history/partition-history.ts'
import type { StateMachine } from '../../state/state-machine.ts'
import type { LogView, ReplicaView } from '../replica-view.ts'
import type { DiskSpace } from '../writes/disk-space.ts'
import { firstByAge, firstBySize, isOverdue } from './history-limits.ts'
import type { Plan, Step, SweepJob } from './sweeper.ts'

/** What a log keeps while a disk is low: enough for the readers that follow its latest changes. */
const LOW_DISK_BYTES_MAX = 1024 * 1024
/** A step counts as at least this many rows, for the blocks that it reads. */
const STEP_ROWS_MIN = 32
/** Below this multiple of the free space of a `low` disk, the history stops growing. */
const HEADROOM_FACTOR = 2
const NOTHING: Plan = { next: [], backsOff: true }

type Space = Pick<DiskSpace, 'levelOf' | 'lowBytes' | 'isBehind' | 'fits'> & {
  readonly usableBytes: number
  readonly unflushedBytes: number
}

interface Nodes {
  /** Whether the node has discarded the state of any log, and still needs a snapshot for it. */
  hasDiscarded(node: NodeId): boolean
  /** True for this node too. */
  isLinked(node: NodeId): boolean
}

/** Makes the partitions follow the settings of the history: starts, stops and trims it. */
export class HistoryTrimming implements SweepJob {
  readonly rowsInFlightMax = 16 * TRIM_ROWS_MAX
  readonly rowsPerTick = 16 * TRIM_ROWS_MAX
  readonly #map: () => ClusterMap | undefined
  readonly #diskSpace: Space
  readonly #nodes: Nodes
  readonly #linkedAt = new Map<NodeId, number>()
  #now = 0
  /** The size of each log's history when the headroom ran out. */
  readonly #frozenBytes = new WeakMap<LogView, number>()
  /** The results of `firstBySize` in this tick. */
  readonly #bySize = new Map<LogView, ReadonlyMap<PartitionHistory, number>>()

  constructor(map: () => ClusterMap | undefined, diskSpace: Space, nodes: Nodes) {
    this.#map = map
    this.#diskSpace = diskSpace
    this.#nodes = nodes
  }

  onTick(now: number): void {
    this.#bySize.clear()
    this.#now = now
    for (const { id } of this.#map()?.nodes ?? [])
      if (this.#nodes.isLinked(id)) this.#linkedAt.set(id, now)
  }

  begin(replica: ReplicaView): Step | undefined {
    const map = this.#map()
    const { history, transactions, quarantine } = replica.state
    if (quarantine?.suspendsHistory && quarantine.keys.length > 0 && history.isRecording)
      return stepOf(() => planOf(replica, { type: 'history', step: 'reset' }, 0))
    const settings = map?.history
    // With an outdated map, the limits could be lower than those that the operator has set.
    if (map === undefined || settings === undefined || settings.version < history.settings.version)
      return deletion(replica)
    if (replica.group === SYSTEM_GROUP) return undefined
    if (settings.version > history.settings.version) {
      // A write in flight may replace a lost value, which could not be recorded.
      const lacksValues = settings.since > 0 && !history.isRecording && quarantine?.keys.length
      if (transactions.oldestStamp === 0 || lacksValues) return deletion(replica)
      return stepOf(() => planOf(replica, { type: 'history', step: 'configure', ...settings }, 0))
    }
    return resultUnlessDamaged(() => this.#trimming(replica, map)) ?? deletion(replica)
  }

  #trimming(replica: ReplicaView, map: ClusterMap): Step | undefined {
    const { state, log, clock } = replica
    const { history } = state
    if (!history.isRecording) return undefined
    if (firstIntact(state) > history.firstBlock) return trim(replica, () => firstIntact(state))
    const bySize = this.#firstBySize(log, map).get(history)
    if (bySize !== undefined) return trim(replica, () => bySize)
    const [ageMs, now] = [historyMsOf(map), clock.peek()]
    return isOverdue(history, ageMs, now)
      ? trim(replica, () => firstByAge(history, ageMs, now))
      : undefined
  }

  #firstBySize(log: LogView, map: ClusterMap): ReadonlyMap<PartitionHistory, number> {
    const known = this.#bySize.get(log)
    if (known !== undefined) return known
    const histories = log.states.partitions.map(({ history }) => history)
    const firsts = firstBySize(histories, Math.min(historyBytesOf(map), this.#spaceFor(log, map)))
    this.#bySize.set(log, firsts)
    return firsts
  }

  /** Leaves out those that are gone for so long that their last report no longer counts. */
  #votersOf({ raft }: LogView, { settings }: ClusterMap): readonly NodeId[] {
    const since = this.#now - settings.replaceAfterMs
    return raft.configuration.members
      .filter(({ node, voter }) => voter && (this.#linkedAt.get(node) ?? since) >= since)
      .map(({ node }) => node)
  }

  /** The history must not be what makes a disk refuse writes. */
  #spaceFor(log: LogView, map: ClusterMap): number {
    const space = this.#diskSpace
    const voters = this.#votersOf(log, map)
    // One transaction can record more than a flush has room for, and would then stop all writes.
    const isFlushBlocked = space.isBehind && !space.fits(space.unflushedBytes)
    if (isFlushBlocked || voters.some((node) => space.levelOf(node) !== 'ok')) {
      this.#frozenBytes.set(log, LOW_DISK_BYTES_MAX)
    } else if (space.usableBytes >= HEADROOM_FACTOR * space.lowBytes) {
      // Deleting a snapshot that did not fit makes a disk `ok`, but the next one needs that room.
      const needsRoom =
        this.#frozenBytes.has(log) && voters.some((node) => this.#nodes.hasDiscarded(node))
      if (!needsRoom) this.#frozenBytes.delete(log)
    } else if (!this.#frozenBytes.has(log)) {
      const bytes = log.states.partitions.reduce((sum, { history }) => sum + history.bytes, 0)
      this.#frozenBytes.set(log, Math.max(bytes, LOW_DISK_BYTES_MAX))
    }
    return this.#frozenBytes.get(log) ?? Number.POSITIVE_INFINITY
  }
}

/** A block that no replica can repair is dropped, with all earlier ones. */
const firstIntact = ({ quarantine }: StateMachine): number => (quarantine?.lastBlock ?? -1) + 1

/** Goes on deleting the rows of dropped blocks. */
const deletion = (replica: ReplicaView): Step | undefined =>
  replica.state.history.droppedBlocks > 0 ? trim(replica, () => 0) : undefined

function trim(replica: ReplicaView, findFirst: () => number): Step {
  const { history } = replica.state
  return stepOf(() => {
    // A snapshot may have replaced the state while the step was queued.
    if (history !== replica.state.history) return NOTHING
    const block = Math.max(findFirst(), history.firstBlock)
    const first = history.startOf(Math.min(block, history.openBlock))
    const operation = { type: 'history', step: 'trim', first, seals: block > first.block } as const
    return planOf(replica, operation, history.droppedBlocks + first.block - history.firstBlock)
  })
}

function planOf(replica: ReplicaView, operation: HistoryOperation, droppedBlocks: number): Plan {
  const rows = Math.max(STEP_ROWS_MIN, Math.min(droppedBlocks, TRIM_ROWS_MAX))
  return {
    deletion: { operation, rows },
    next: droppedBlocks > rows ? [trim(replica, () => 0)] : []
  }
}

function stepOf(makePlan: () => Plan): Step {
  return { limit: TRIM_ROWS_MAX, plan: () => resultUnlessDamaged(makePlan) ?? NOTHING }
}
