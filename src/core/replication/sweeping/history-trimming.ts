import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { HistoryOperation } from '../../../base/protocol/history/operation.ts'
import { SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { settingOf } from '../../../base/protocol/settings/values.ts'
import { type PartitionHistory, TRIM_ROWS_MAX } from '../../state/history/partition-history.ts'
import { resultUnlessDamaged } from '../../state/rows/damage.ts'
import type { StateMachine } from '../../state/state-machine.ts'
import type { LogPort, ReplicaPort } from '../partition/replica-port.ts'
import type { HistoryDrops } from '../space/history-drops.ts'
import type { SpaceLimit, VoterLimits } from '../space/voter-limits.ts'
import { firstByAge, firstBySize, isOverdue } from './history-limits.ts'
import type { Plan, Step, SweepJob } from './sweeper.ts'

/** A step counts as at least this many rows, for the blocks that it reads. */
const STEP_ROWS_MIN = 32
const NOTHING: Plan = { next: [], backsOff: true }

interface Space {
  readonly voterLimits: Pick<VoterLimits, 'of'>
  readonly drops: Pick<HistoryDrops, 'record'>
}

/** Makes the partitions follow the settings of the history: starts, stops and trims it. */
export class HistoryTrimming implements SweepJob {
  readonly rowsInFlightMax = 16 * TRIM_ROWS_MAX
  readonly rowsPerTick = 16 * TRIM_ROWS_MAX
  readonly deletesCopies = true
  readonly #map: () => ClusterMap | undefined
  readonly #space: Space
  readonly #awaitsErasure: (replica: ReplicaPort) => boolean
  #now = 0
  /** The results of `firstBySize` in this tick. */
  readonly #bySize = new Map<LogPort, ReadonlyMap<PartitionHistory, number>>()

  constructor(
    map: () => ClusterMap | undefined,
    space: Space,
    awaitsErasure: (replica: ReplicaPort) => boolean = () => false
  ) {
    this.#awaitsErasure = awaitsErasure
    this.#map = map
    this.#space = space
  }

  onTick(now: number): void {
    this.#bySize.clear()
    this.#now = now
  }

  begin(replica: ReplicaPort): Step | undefined {
    const map = this.#map()
    const { history, transactions, quarantine } = replica.state
    const settings = map?.history
    // With an outdated map, the limits could be lower than those that the operator has set.
    if (map === undefined || settings === undefined || settings.version < history.settings.version)
      return deletion(replica)
    if (replica.group === SYSTEM_GROUP) return undefined
    if (settings.version > history.settings.version) {
      if (this.#awaitsErasure(replica)) return deletion(replica)
      // A write in flight may replace a lost value, which could not be recorded.
      const lacksValues = settings.since > 0 && !history.isRecording && quarantine?.keys.length
      if (transactions.oldestStamp === 0 || lacksValues) return deletion(replica)
      return stepOf(() => planOf(replica, { type: 'history', step: 'configure', ...settings }, 0))
    }
    return resultUnlessDamaged(() => this.#trimming(replica, map)) ?? deletion(replica)
  }

  #trimming(replica: ReplicaPort, map: ClusterMap): Step | undefined {
    const { state, log, clock } = replica
    const { history } = state
    if (!history.isRecording) return undefined
    if (firstIntact(state) > history.firstBlock) return trim(replica, () => firstIntact(state))
    const bySize = this.#firstBySize(log, map).get(history)
    if (bySize !== undefined) return this.#trimBySize(replica, bySize, map)
    const [ageMs, now] = [settingOf(map, 'historyMs'), clock.peek()]
    return isOverdue(history, ageMs, now)
      ? trim(replica, () => firstByAge(history, ageMs, now))
      : undefined
  }

  #firstBySize(log: LogPort, map: ClusterMap): ReadonlyMap<PartitionHistory, number> {
    const known = this.#bySize.get(log)
    if (known !== undefined) return known
    const histories = log.states.partitions.map(({ history }) => history)
    const bytesMax = this.#spaceLimit(log, map)?.bytesMax ?? settingOf(map, 'historyBytes')
    const firsts = firstBySize(histories, bytesMax)
    this.#bySize.set(log, firsts)
    return firsts
  }

  /** The limit that a disk puts on the history of `log`, if it is below the setting. */
  #spaceLimit(log: LogPort, map: ClusterMap): SpaceLimit | undefined {
    const limit = this.#space.voterLimits.of(log)
    return limit !== undefined && limit.bytesMax < settingOf(map, 'historyBytes')
      ? limit
      : undefined
  }

  #trimBySize(replica: ReplicaPort, first: number, map: ClusterMap): Step {
    const limit = this.#spaceLimit(replica.log, map)
    const onDrop = (bytes: number): void => {
      if (limit === undefined || bytes === 0) return
      this.#space.drops.record({ node: limit.node, bytes }, limit.bytesMax, this.#now)
    }
    return trim(replica, () => first, onDrop)
  }
}

/** A block that no replica can repair is dropped, with all earlier ones. */
const firstIntact = ({ quarantine }: StateMachine): number => (quarantine?.lastBlock ?? -1) + 1

/** Goes on deleting the rows of dropped blocks. */
const deletion = (replica: ReplicaPort): Step | undefined =>
  replica.state.history.droppedBlocks > 0 ? trim(replica, () => 0) : undefined

function trim(
  replica: ReplicaPort,
  findFirst: () => number,
  onDrop?: (bytes: number) => void
): Step {
  const { history } = replica.state
  return stepOf(() => {
    // A snapshot may have replaced the state while the step was queued.
    if (history !== replica.state.history) return NOTHING
    const block = Math.max(findFirst(), history.firstBlock)
    const first = history.startOf(Math.min(block, history.openBlock))
    onDrop?.(first.offset - history.startOf(history.firstBlock).offset)
    const operation = { type: 'history', step: 'trim', first, seals: block > first.block } as const
    return planOf(replica, operation, history.droppedBlocks + first.block - history.firstBlock)
  })
}

function planOf(replica: ReplicaPort, operation: HistoryOperation, droppedBlocks: number): Plan {
  const rows = Math.max(STEP_ROWS_MIN, Math.min(droppedBlocks, TRIM_ROWS_MAX))
  return {
    deletion: { operation, rows },
    next: droppedBlocks > rows ? [trim(replica, () => 0)] : []
  }
}

function stepOf(makePlan: () => Plan): Step {
  return { limit: TRIM_ROWS_MAX, plan: () => resultUnlessDamaged(makePlan) ?? NOTHING }
}
