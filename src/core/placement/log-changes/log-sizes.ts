import { sum } from '../../../base/platform/sum.ts'
import { SIZE_PRECISION_BYTES } from '../../../base/protocol/cluster/balance.ts'
import type { ClusterMap, Placement } from '../../../base/protocol/cluster/map.ts'
import type { LogReport } from '../../../base/protocol/cluster/operation.ts'
import { type GroupId, partitionOfGroup, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { SETTINGS } from '../../../base/protocol/settings/table.ts'
import {
  SPLIT_SIZE_DEFAULT,
  settingOf,
  splitSizeOf
} from '../../../base/protocol/settings/values.ts'
import { MEASURE_MS, RECENT_MS } from '../../../base/protocol/timing.ts'
import type { Index } from '../../raft/types.ts'
import type { LogReplica } from '../../replication/log/log-replica.ts'
import type { Flusher } from '../../replication/maintenance/flusher.ts'
import { HISTORY_PREFIX } from '../../state/rows/row-keys.ts'
import type { WriteBackCache } from '../../storage/write-back-cache.ts'
import type { LogChangerDeps } from './log-changer.ts'

/** Each report changes the cluster map, so a size is reported only if it is off by this much. */
const CHANGE_RATIO_MIN = 0.25
const CHANGE_MIN = 4
const PARTITION_CHANGE_RATIO_MIN = 0.05
const PRECISION_PART_MIN = 1 / 4
/** The history has its own limit for each log, so a split would only double it. */
const COUNTED_ROWS = { gte: new Uint8Array(0), lt: HISTORY_PREFIX } as const

export interface SharingLimits {
  readonly sharedKeysMax: number
  readonly sizeFactor: number
}

interface LogSizesDeps extends Pick<LogChangerDeps, 'nodeReplicas' | 'send'> {
  readonly flusher: Pick<Flusher, 'durableIndex'>
  readonly cache: Pick<WriteBackCache, 'estimateBytes'>
  readonly limits: SharingLimits
}

type Sizes = readonly (readonly [group: GroupId, bytes: number])[]

interface Measurement {
  readonly at: number
  /** Only flushed entries count. */
  readonly index: Index
  sizes?: Sizes
}

/**
 * Keeps the sizes of the logs that this node leads, and of their partitions, in the cluster map.
 */
export class LogSizes {
  readonly #deps: LogSizesDeps
  readonly #measured = new WeakMap<LogReplica, Measurement>()

  constructor(deps: LogSizesDeps) {
    this.#deps = deps
  }

  /** Call about once a second. */
  tick(map: ClusterMap, now: number): void {
    const { nodeReplicas, flusher, send } = this.#deps
    for (const log of nodeReplicas.logs()) {
      const { placement } = log.locations
      if (
        !log.isCurrent ||
        log.group === SYSTEM_GROUP ||
        placement.log !== undefined ||
        placement.change !== undefined ||
        !this.#isDue(map, log, now)
      )
        continue
      const measured: Measurement = { at: now, index: flusher.durableIndex(log) }
      this.#measured.set(log, measured)
      this.#measure(log, (sizes) => {
        measured.sizes = sizes
        if (nodeReplicas.isStopped) return
        // A report that is lost is repeated after the next measurement.
        for (const change of this.#reportsOf(map, log, sizes))
          send(SYSTEM_GROUP, { type: 'change-cluster', change }, () => {})
      })
    }
  }

  #isDue(map: ClusterMap, log: LogReplica, now: number): boolean {
    const last = this.#measured.get(log)
    if (last === undefined || last.index < log.changedAt) return true
    if (now - last.at < MEASURE_MS) return false
    // Compactions change the size of an idle log too.
    if (last.index !== log.states.applied.index || now - last.at >= RECENT_MS) return true
    return last.sizes !== undefined && this.#reportsOf(map, log, last.sizes).length > 0
  }

  #measure({ states: { groups } }: LogReplica, done: (sizes: Sizes) => void): void {
    const sizes: [GroupId, number][] = []
    const { length } = groups
    for (const group of groups) {
      this.#deps.cache.estimateBytes(group, COUNTED_ROWS, (bytes) => {
        if (sizes.push([group, bytes]) === length) done(sizes)
      })
    }
  }

  #reportsOf(map: ClusterMap, log: LogReplica, measured: Sizes): readonly LogReport[] {
    const { sharedKeysMax, sizeFactor } = this.#deps.limits
    const keys = sum(log.states.partitions.map(({ keyCount }) => keyCount))
    const bytes = sum(measured.map(([, own]) => own))
    const size = Math.floor(
      SPLIT_SIZE_DEFAULT * Math.max(bytes / SETTINGS.splitBytes.default, keys / sharedKeysMax)
    )
    const sizes = measured.map(([group, own]) => [group, sizeFactor * own] as const)
    const reports: LogReport[] = []
    if (
      settingOf(map, 'logs') < map.settings.partitions &&
      isOff(map, log.locations.placement, size)
    )
      reports.push({ type: 'log-size', log: log.group, size })
    if (arePartitionsOff(map, sizes)) reports.push({ type: 'partition-sizes', sizes })
    return reports
  }
}

function arePartitionsOff({ balance, settings }: ClusterMap, sizes: Sizes): boolean {
  const known = sizes.map(([group]) => balance?.bytes?.[partitionOfGroup(group)] ?? 0)
  const change = sum(sizes.map(([, bytes], i) => Math.abs(bytes - (known[i] as number))))
  // With very many logs, their parts of the precision would cause too many reports.
  const part = Math.max(PRECISION_PART_MIN, sizes.length / settings.partitions)
  return change >= Math.max(part * SIZE_PRECISION_BYTES, PARTITION_CHANGE_RATIO_MIN * sum(known))
}

function isOff(map: ClusterMap, { size: known = 0 }: Placement, size: number): boolean {
  const isCrossing = size >= splitSizeOf(map) !== known >= splitSizeOf(map)
  return isCrossing || Math.abs(size - known) >= Math.max(CHANGE_MIN, CHANGE_RATIO_MIN * known)
}
