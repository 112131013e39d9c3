import { HISTORY_SINCE } from '../../../base/protocol/formats.ts'
import { type Stamp, stampAfter, stampAt } from '../../../base/protocol/stamp.ts'
import type { EntryHead } from '../../state/log-entry.ts'
import type { TrustedClock } from './group-clock.ts'

interface StampClockDeps {
  readonly trusted: TrustedClock
  clusterVersion(): number
}

/**
 * A node's hybrid logical clock. It is separate from the clocks of the groups, so that a log whose
 * time is ahead cannot expire the keys of another.
 */
export class StampClock {
  readonly #deps: StampClockDeps
  #highest: Stamp = 0

  constructor(deps: StampClockDeps) {
    this.#deps = deps
  }

  /** The highest stamp that this node has applied or received. */
  get highest(): Stamp {
    return this.#highest
  }

  /**
   * The cluster version of a new entry. A stamp proves the upgrade even if the map has not arrived,
   * so a transaction with a stamp in one part always gets one for its commit.
   */
  get entryVersion(): number {
    return Math.max(this.#deps.clusterVersion(), this.#highest > 0 ? HISTORY_SINCE : 1)
  }

  observe(stamp: Stamp): void {
    if (stamp > this.#highest) this.#highest = stamp
  }

  /** The stamp to propose with a new entry. */
  next(): Stamp {
    return Math.max(stampAfter(this.#highest), stampAt(this.#time()))
  }

  /** `time` is that of the log's own clock. */
  headAt(time: number): EntryHead {
    return { time, stamp: this.next(), clusterVersion: this.entryVersion }
  }

  /** A wall clock that the node still doubts must not move the stamps, which never go back. */
  #time(): number {
    const { trusted } = this.#deps
    return trusted.isWaiting ? 0 : trusted.now()
  }
}
