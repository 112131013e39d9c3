import type { Clock } from '../../platform/clock.ts'
import type { StateStore, StateWrite } from '../../platform/state-store.ts'
import type { Hello } from '../../protocol/handshake.ts'
import type { StoreId } from '../../protocol/ids.ts'
import type { NodeRecordSource } from '../../replication/flusher.ts'
import type { NodeLog } from '../../storage/log.ts'
import type { ClusterClock } from '../cluster/cluster-clock.ts'
import type { ClockRecord } from './clock-record.ts'
import { incarnationKey, LOG_END_KEY, readRecord, recordWrite } from './node-records.ts'

interface SeenIncarnation {
  readonly bootCount: number
  readonly bootNonce: number
  durableSequence: number
  /** The store has it, or is about to. */
  isStored: boolean
}

type Incarnation = Pick<Hello, 'storeId' | 'bootCount' | 'bootNonce' | 'durableSequence'>

/**
 * What this node has seen of the disks of others: a disk that is behind that was put back from a
 * copy, has voted before and forgot it (design §4). Kept in the store too, or a restart of all
 * nodes would make all of them forget.
 */
export class RollbackDetector {
  readonly #store: Pick<StateStore, 'get'>
  readonly #seen = new Map<StoreId, SeenIncarnation>()

  constructor(store: Pick<StateStore, 'get'>) {
    this.#store = store
  }

  /** Whether the disk of `hello` has gone back in time, or is one of two copies. */
  isStale(hello: Incarnation): boolean {
    const seen = this.#find(hello.storeId)
    if (seen === undefined) return false
    return (
      hello.bootCount < seen.bootCount ||
      (hello.bootCount === seen.bootCount && hello.bootNonce !== seen.bootNonce) ||
      // Within one life a hello may have been written before a status that came earlier.
      (hello.bootCount > seen.bootCount && hello.durableSequence < seen.durableSequence)
    )
  }

  /** Requires: it is not stale. */
  observe({ storeId, bootCount, bootNonce, durableSequence }: Incarnation): void {
    const seen = this.#find(storeId)
    if (seen?.bootCount === bootCount) this.advance(storeId, durableSequence)
    else this.#seen.set(storeId, { bootCount, bootNonce, durableSequence, isStored: false })
  }

  /** Its disk must never again be behind `sequence`. */
  advance(storeId: StoreId, sequence: number): void {
    const seen = this.#find(storeId)
    if (seen === undefined || sequence <= seen.durableSequence) return
    seen.durableSequence = sequence
    seen.isStored = false
  }

  /** It is of no member of the cluster, and its link is down. */
  forget(storeId: StoreId): void {
    this.#seen.delete(storeId)
  }

  /** What the store does not have yet, of the disks that `isKnown`: they are a bounded number. */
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

/** Notes wait so long for a flush to go with. */
const WAIT_MS_MAX = 10_000

export interface NodeRecordsDeps {
  readonly clock: Clock
  readonly log: Pick<NodeLog, 'durableSequence'>
  /** What is new of the disks of others. */
  readonly incarnationWrites: () => readonly StateWrite[]
  readonly time: ClusterClock
  readonly clockRecord: ClockRecord
}

/**
 * What this node writes down to know a disk that went back in time: how far its own log was durable
 * (a log cut at a record's end looks whole), and how far those of others were. And what time it is,
 * at once when the clock was set.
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
