import type { Clock } from '../../platform/clock.ts'
import type { StateStore, StateWrite } from '../../platform/state-store.ts'
import type { Hello } from '../../protocol/handshake.ts'
import type { StoreId } from '../../protocol/ids.ts'
import type { NodeRecordSource } from '../../replication/flusher.ts'
import type { NodeLog } from '../../storage/log.ts'
import type { ClusterClock } from '../cluster/cluster-clock.ts'
import type { ClockRecord } from './clock-record.ts'
import { incarnationKey, LOG_END_KEY, readRecord, recordWrite } from './node-records.ts'

/**
 * After this long without a flush, one is started just to save this node's metadata; see
 * NodeRecords.
 */
const WAIT_MS_MAX = 10_000

interface SeenIncarnation {
  readonly bootCount: number
  readonly bootNonce: number
  durableSequence: number
  isStored: boolean
}

type Incarnation = Pick<Hello, 'storeId' | 'bootCount' | 'bootNonce' | 'durableSequence'>

interface NodeRecordsDeps {
  readonly clock: Clock
  readonly log: Pick<NodeLog, 'durableSequence'>
  readonly incarnationWrites: () => readonly StateWrite[]
  readonly time: ClusterClock
  readonly clockRecord: ClockRecord
}

/**
 * Detects peers whose data directory was restored from an old copy. Such a node has forgotten votes
 * and entries, so it could help elect a leader that lacks acknowledged writes. Observations are
 * persisted to survive a restart of all nodes. A rollback goes undetected if no peer was in contact
 * with the node after the copy was made.
 */
export class RollbackDetector {
  readonly #store: Pick<StateStore, 'get'>
  readonly #seen = new Map<StoreId, SeenIncarnation>()

  constructor(store: Pick<StateStore, 'get'>) {
    this.#store = store
  }

  /** Whether the peer's disk was rolled back or is one of two copies. */
  isStale(incarnation: Incarnation): boolean {
    const seen = this.#find(incarnation.storeId)
    if (seen === undefined) return false
    return (
      incarnation.bootCount < seen.bootCount ||
      (incarnation.bootCount === seen.bootCount && incarnation.bootNonce !== seen.bootNonce) ||
      // Compare sequence numbers only if the peer has restarted. Otherwise a lower number may just
      // mean that its hello was sent before its latest status.
      (incarnation.bootCount > seen.bootCount && incarnation.durableSequence < seen.durableSequence)
    )
  }

  /**
   * Records the peer's boot count and log position. The caller must first check that `isStale` is
   * false.
   */
  observe({ storeId, bootCount, bootNonce, durableSequence }: Incarnation): void {
    const seen = this.#find(storeId)
    if (seen?.bootCount === bootCount) this.advance(storeId, durableSequence)
    else this.#seen.set(storeId, { bootCount, bootNonce, durableSequence, isStored: false })
  }

  advance(storeId: StoreId, sequence: number): void {
    const seen = this.#find(storeId)
    if (seen === undefined || sequence <= seen.durableSequence) return
    seen.durableSequence = sequence
    seen.isStored = false
  }

  forget(storeId: StoreId): void {
    this.#seen.delete(storeId)
  }

  /**
   * Returns the writes for unsaved records and marks those records as stored. Nodes outside the
   * cluster are skipped, so that the store stays bounded.
   */
  takeWrites(isKnown: (storeId: StoreId) => boolean): StateWrite[] {
    const writes: StateWrite[] = []
    for (const [storeId, incarnation] of this.#seen) {
      if (incarnation.isStored || !isKnown(storeId)) continue
      incarnation.isStored = true
      const { bootCount, bootNonce, durableSequence } = incarnation
      writes.push(recordWrite(incarnationKey(storeId), [bootCount, bootNonce, durableSequence]))
    }
    return writes
  }

  #find(storeId: StoreId): SeenIncarnation | undefined {
    const known = this.#seen.get(storeId)
    if (known !== undefined) return known
    const record = readRecord(this.#store, incarnationKey(storeId), 3)
    if (record === undefined) return undefined
    const [bootCount = 0, bootNonce = 0, durableSequence = 0] = record
    const incarnation = { bootCount, bootNonce, durableSequence, isStored: true }
    this.#seen.set(storeId, incarnation)
    return incarnation
  }
}

/**
 * Adds this node's metadata to each flush: the peers' last known boot counts and log positions, the
 * cluster time, and the end of the durable log. That end lets the next start detect a truncated
 * log.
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
    const writes = [...this.#deps.incarnationWrites()]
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
