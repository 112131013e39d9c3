import type { TransferProgress } from '../../../base/protocol/health/report.ts'
import type { LogFootprint } from '../../../base/protocol/health/space.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { MEASURE_MS } from '../../../base/protocol/timing.ts'
import type { LogState } from '../../state/log-state.ts'
import { blockKey, HISTORY_PREFIX } from '../../state/rows/row-keys.ts'
import type { StateMachine } from '../../state/state-machine.ts'
import type { WriteBackCache } from '../../storage/write-back-cache.ts'
import type { LogReplica } from '../log/log-replica.ts'
import type { Flusher } from '../maintenance/flusher.ts'
import type { NodeReplicas } from '../node-replicas.ts'
import type { Snapshots } from '../snapshots/snapshots.ts'

const DATA_ROWS = { gte: new Uint8Array(0), lt: HISTORY_PREFIX } as const
const HISTORY_END = Uint8Array.of(0xff)
/**
 * The least disk space assumed for each byte of history. The store's estimate omits its newest
 * rows, so a lower measured ratio probably comes from that, and not from compression.
 */
const DISK_RATIO_MIN = 1 / 16

interface FootprintsDeps {
  readonly nodeReplicas: Pick<NodeReplicas, 'logs' | 'isStopped'>
  readonly cache: Pick<WriteBackCache, 'estimateBytes'>
  readonly flusher: Pick<Flusher, 'durableIndex'>
  readonly snapshots: Pick<Snapshots, 'progressOf'>
}

interface PartitionSize {
  readonly dataBytes: number
  /** The disk space for each byte of the history. */
  readonly diskRatio: number
}

export const historyBytesIn = ({ partitions }: LogState): number =>
  partitions.reduce((sum, { history }) => sum + history.bytes, 0)

/**
 * Estimates the disk space of the logs that this node leads, or of all its logs while its disk is
 * short of space.
 */
export class Footprints {
  readonly #deps: FootprintsDeps
  readonly #sizes = new Map<GroupId, PartitionSize>()
  readonly #measured = new WeakMap<LogState, { readonly at: number; readonly index: number }>()
  #isMeasuring = false

  constructor(deps: FootprintsDeps) {
    this.#deps = deps
  }

  tick(now: number, includesFollowers: boolean): void {
    if (this.#isMeasuring) return
    const due: StateMachine[] = []
    for (const log of this.#deps.nodeReplicas.logs()) {
      if (log.damage !== undefined || !(log.isLeader || includesFollowers)) continue
      const last = this.#measured.get(log.states)
      const index = this.#deps.flusher.durableIndex(log)
      if (last !== undefined && (last.index === index || now - last.at < MEASURE_MS)) continue
      this.#measured.set(log.states, { at: now, index })
      due.push(...log.states.partitions)
    }
    this.#measureEach(due)
  }

  /** Returns undefined until the log has been measured. */
  of(log: LogReplica): LogFootprint | undefined {
    if (log.damage !== undefined || !this.#measured.has(log.states)) return undefined
    const parts: number[] = []
    let [dataBytes, historyDiskBytes] = [0, 0]
    for (const { group, history } of log.states.partitions.toSorted((a, b) => a.group - b.group)) {
      const size = this.#sizes.get(group)
      if (size === undefined) return undefined
      const diskBytes = Math.ceil(size.diskRatio * history.bytes)
      dataBytes += size.dataBytes
      historyDiskBytes += diskBytes
      parts.push(size.dataBytes + diskBytes)
    }
    const copied = this.#deps.snapshots.progressOf(log).map((one) => copiedBytesOf(parts, one))
    const copiedBytes = copied.length === 0 ? 0 : Math.min(...copied)
    const historyBytes = historyBytesIn(log.states)
    return { log: log.group, dataBytes, historyDiskBytes, historyBytes, copiedBytes }
  }

  /** Measures the partitions one at a time, because each estimate may read a page of rows. */
  #measureEach(states: StateMachine[]): void {
    const { cache, nodeReplicas } = this.#deps
    const state = nodeReplicas.isStopped ? undefined : states.pop()
    this.#isMeasuring = state !== undefined
    if (state === undefined) return
    const { group, history } = state
    cache.estimateBytes(group, DATA_ROWS, (dataBytes) => {
      const finish = (diskRatio: number): void => {
        this.#sizes.set(group, { dataBytes: Math.ceil(dataBytes), diskRatio })
        this.#measureEach(states)
      }
      const { firstBlock, openBlock } = history
      const sealedBytes = history.startOf(openBlock).offset - history.startOf(firstBlock).offset
      if (sealedBytes <= 0 || nodeReplicas.isStopped) return finish(1)
      cache.estimateBytes(group, { gte: blockKey(firstBlock), lt: HISTORY_END }, (diskBytes) =>
        finish(Math.max(DISK_RATIO_MIN, diskBytes / sealedBytes))
      )
    })
  }
}

/**
 * How much of a log's disk space a snapshot transfer has covered. The bytes sent would overstate
 * that, because rows are compressed only on disk. So each finished partition counts with its size
 * on disk.
 */
export function copiedBytesOf(
  partitionBytes: readonly number[],
  { partitions, bytes }: Pick<TransferProgress, 'partitions' | 'bytes'>
): number {
  const finished = partitionBytes.slice(0, partitions).reduce((sum, size) => sum + size, 0)
  return finished + Math.min(bytes, partitionBytes[partitions] ?? 0)
}
