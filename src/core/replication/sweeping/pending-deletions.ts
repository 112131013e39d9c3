import type { KeyRange } from '../../../base/platform/state-store.ts'
import type { Section } from '../../../base/protocol/redis/databases.ts'
import { UNREFERENCED_SPAN } from '../../state/redis/pages.ts'
import { EXPIRY_SPAN, expiryKey } from '../../state/rows/row-keys.ts'
import type { ReplicaPort } from '../partition/replica-port.ts'
import type { Step, SweepJob } from './sweeper.ts'

const NO_KEY = new Uint8Array(0)
const RESET = { operation: { type: 'history', step: 'reset' }, rows: 1 } as const

/** What a partition had yet to delete when an erasure began. Later garbage is not waited for. */
interface Remaining {
  readonly erasure: number
  /** The rows of the expiry index that were due. */
  expired: KeyRange | undefined
  flushed: readonly Section[]
  /** Checked last, because deleting an expired or flushed key leaves its pages behind. */
  pageSets: KeyRange | undefined
}

/**
 * The first step of an erasure in a partition. It drops the history, and then waits until the other
 * sweeps have deleted the expired keys, flushed keys and unreferenced pages. A history that began
 * earlier would record their values again.
 */
export class PendingDeletions implements SweepJob {
  readonly rowsInFlightMax = 256
  readonly rowsPerTick = 256
  readonly #erasureOf: (replica: ReplicaPort) => number | undefined
  readonly #remaining = new WeakMap<ReplicaPort, Remaining>()

  /** `erasureOf` identifies the erasure that the partition has yet to pass, if there is one. */
  constructor(erasureOf: (replica: ReplicaPort) => number | undefined) {
    this.#erasureOf = erasureOf
  }

  isDone(replica: ReplicaPort): boolean {
    const remaining = this.#remaining.get(replica)
    if (remaining === undefined || remaining.erasure !== this.#erasureOf(replica)) return false
    return remaining.pageSets === undefined
  }

  begin(replica: ReplicaPort): Step | undefined {
    const erasure = this.#erasureOf(replica)
    if (erasure === undefined) return undefined
    const { history, databases, barriers } = replica.state
    if (history.isRecording) return { limit: 1, plan: () => ({ deletion: RESET, next: [] }) }
    const remaining = this.#remainingOf(replica, erasure)
    // Only its source deletes the expired keys of a standby.
    if (barriers.isSealed) remaining.expired = undefined
    if (remaining.expired !== undefined) return skipDeleted(remaining, 'expired', remaining.expired)
    remaining.flushed = remaining.flushed.filter((one) => databases.flushed.floors.has(one))
    if (remaining.flushed.length > 0 || remaining.pageSets === undefined) return undefined
    return skipDeleted(remaining, 'pageSets', remaining.pageSets)
  }

  #remainingOf(replica: ReplicaPort, erasure: number): Remaining {
    const known = this.#remaining.get(replica)
    if (known?.erasure === erasure) return known
    const remaining = {
      erasure,
      expired: { ...EXPIRY_SPAN, lt: expiryKey(replica.clock.peek() + 1, NO_KEY) },
      flushed: [...replica.state.databases.flushed.floors.keys()],
      pageSets: UNREFERENCED_SPAN
    }
    this.#remaining.set(replica, remaining)
    return remaining
  }
}

/** Narrows a range to begin at its first row, so that rows added before that one do not count. */
function skipDeleted(remaining: Remaining, name: 'expired' | 'pageSets', range: KeyRange): Step {
  return {
    range,
    limit: 1,
    plan({ entries, next }) {
      const first = entries[0]?.[0] ?? next
      remaining[name] = first && { ...range, gte: new Uint8Array(first) }
      return { next: [] }
    }
  }
}
