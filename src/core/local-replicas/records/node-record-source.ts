import type { Clock } from '../../../base/platform/clock.ts'
import type { StateWrite } from '../../../base/platform/state-store.ts'
import type { ClusterClock } from '../../mesh/time/cluster-clock.ts'
import type { NodeRecordSource } from '../../replication/maintenance/flusher.ts'
import { LOG_END_KEY, recordWrite } from '../../runtime/node-records.ts'
import type { NodeLog } from '../../storage/log/log.ts'
import type { ClockRecord } from './clock-record.ts'

/** After this long without a flush, one is started just to save this node's metadata. */
const WAIT_MS_MAX = 10_000

interface NodeRecordsDeps {
  readonly clock: Clock
  readonly log: Pick<NodeLog, 'durableSequence'>
  readonly time: ClusterClock
  readonly clockRecord: ClockRecord
}

/**
 * Adds this node's metadata to each flush: the cluster time and the end of the durable log. That
 * end lets the next start detect a truncated log.
 */
export class NodeRecords implements NodeRecordSource {
  readonly #deps: NodeRecordsDeps
  #takenAt: number
  #logEnd = 0

  constructor(deps: NodeRecordsDeps) {
    this.#deps = deps
    this.#takenAt = deps.clock.monotonic()
  }

  get due(): boolean {
    const { clock, clockRecord, time } = this.#deps
    return clock.monotonic() - this.#takenAt >= WAIT_MS_MAX || clockRecord.isStale(time)
  }

  take(): readonly StateWrite[] {
    this.#takenAt = this.#deps.clock.monotonic()
    const writes: StateWrite[] = []
    const { log, clockRecord, time } = this.#deps
    if (log.durableSequence !== this.#logEnd) {
      this.#logEnd = log.durableSequence
      writes.push(recordWrite(LOG_END_KEY, [this.#logEnd]))
    }
    if ((writes.length > 0 && time.isKnown) || clockRecord.isStale(time))
      writes.push(clockRecord.write(time))
    return writes
  }
}
