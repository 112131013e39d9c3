import type { ClusterMap, Placement } from '../../base/protocol/cluster-map.ts'
import { SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { logsWanted } from '../../base/protocol/log-placement.ts'
import {
  SPLIT_BYTES_DEFAULT,
  SPLIT_SIZE_DEFAULT,
  splitSizeOf
} from '../../base/protocol/log-settings.ts'
import { MEASURE_MS } from '../../base/protocol/timing.ts'
import type { Index } from '../raft/types.ts'
import type { LogReplica } from '../replication/log/log-replica.ts'
import { HISTORY_PREFIX } from '../state/row-keys.ts'
import type { WriteBackCache } from '../storage/cache/write-back-cache.ts'
import type { LogChangerDeps } from './log-changer.ts'

/** Each report changes the cluster map, so a size is reported only if it is off by this much. */
const CHANGE_RATIO_MIN = 0.25
const CHANGE_MIN = 4
/** The history has its own limit for each log, so a split would only double it. */
const COUNTED_ROWS = { gte: new Uint8Array(0), lt: HISTORY_PREFIX } as const

export interface SharingLimits {
  readonly sharedKeysMax: number
}

interface LogSizesDeps extends Pick<LogChangerDeps, 'nodeReplicas' | 'send'> {
  readonly cache: Pick<WriteBackCache, 'estimateBytes'>
  readonly limits: SharingLimits
}

/** Keeps the sizes of the logs that this node leads up to date in the cluster map. */
export class LogSizes {
  readonly #deps: LogSizesDeps
  readonly #measured = new WeakMap<
    LogReplica,
    { readonly at: number; readonly index: Index; size?: number }
  >()

  constructor(deps: LogSizesDeps) {
    this.#deps = deps
  }

  /** Call about once a second. */
  tick(map: ClusterMap, now: number): void {
    if (logsWanted(map) === map.settings.partitions) return
    for (const log of this.#deps.nodeReplicas.logs()) {
      const { placement } = log.locations
      if (
        !log.isCurrent ||
        log.group === SYSTEM_GROUP ||
        placement.log !== undefined ||
        placement.change !== undefined
      )
        continue
      const last = this.#measured.get(log)
      const { index } = log.states.applied
      const isRecent =
        last !== undefined && now - last.at < MEASURE_MS && last.index >= log.changedAt
      if (isRecent || (last?.index === index && !isOff(map, placement, last.size))) continue
      const measured = { at: now, index, size: 0 }
      this.#measured.set(log, measured)
      this.#measure(log, (size) => {
        measured.size = size
        if (!isOff(map, placement, size) || this.#deps.nodeReplicas.isStopped) return
        const change = { type: 'log-size', log: log.group, size } as const
        // A report that is lost is repeated after the next measurement.
        this.#deps.send(SYSTEM_GROUP, { type: 'change-cluster', change }, () => {})
      })
    }
  }

  #measure({ states }: LogReplica, done: (size: number) => void): void {
    const { cache, limits } = this.#deps
    const keys = states.partitions.reduce((sum, { keyCount }) => sum + keyCount, 0)
    let [bytes, remaining] = [0, states.size]
    for (const group of states.groups) {
      cache.estimateBytes(group, COUNTED_ROWS, (own) => {
        bytes += own
        if (--remaining > 0) return
        done(
          Math.floor(
            SPLIT_SIZE_DEFAULT * Math.max(bytes / SPLIT_BYTES_DEFAULT, keys / limits.sharedKeysMax)
          )
        )
      })
    }
  }
}

function isOff(map: ClusterMap, { size: known = 0 }: Placement, size = known): boolean {
  const isCrossing = size >= splitSizeOf(map) !== known >= splitSizeOf(map)
  return isCrossing || Math.abs(size - known) >= Math.max(CHANGE_MIN, CHANGE_RATIO_MIN * known)
}
