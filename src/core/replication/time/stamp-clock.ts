import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import {
  STAMP_LEAD_MS_MAX,
  type Stamp,
  type StampCarrier,
  stampAfter,
  stampAt
} from '../../../base/protocol/history/stamp.ts'
import { settingOf } from '../../../base/protocol/settings/values.ts'
import type { EntryHead } from '../../state/log/log-entry.ts'
import type { TrustedClock } from './group-clock.ts'

interface StampClockDeps {
  readonly trusted: TrustedClock
  clusterVersion(): number
  map(): ClusterMap | undefined
}

/**
 * A node's hybrid logical clock. It is separate from the clocks of the groups, so that a log whose
 * time is ahead cannot expire the keys of another.
 */
export class StampClock implements StampCarrier {
  readonly #deps: StampClockDeps
  #highest: Stamp = 0

  constructor(deps: StampClockDeps) {
    this.#deps = deps
  }

  /** The highest stamp that this node has applied or received. */
  get highest(): Stamp {
    return this.#highest
  }

  /** Without history nobody reads the order of unrelated writes, so messages omit the stamp. */
  get outgoing(): Stamp {
    return this.#hasHistory ? this.#highest : 0
  }

  get #hasHistory(): boolean {
    const map = this.#deps.map()
    return map !== undefined && settingOf(map, 'historyMs') > 0
  }

  observe(stamp: Stamp): void {
    if (stamp > this.#highest) this.#highest = stamp
  }

  /** Stamps never go back, so a faulty client must not be able to move them far. */
  observeClient(stamp: Stamp): void {
    if (stamp > this.#highest && this.#hasHistory)
      this.observe(Math.min(stamp, stampAt(this.time + STAMP_LEAD_MS_MAX)))
  }

  /** The stamp to propose with a new entry. */
  next(): Stamp {
    return Math.max(stampAfter(this.#highest), stampAt(this.time))
  }

  /** `time` is that of the log's own clock. */
  headAt(time: number): EntryHead {
    return { time, stamp: this.next(), clusterVersion: this.#deps.clusterVersion() }
  }

  /** A wall clock that the node still doubts must not move the stamps, which never go back. */
  get time(): number {
    const { trusted } = this.#deps
    return trusted.isWaiting ? 0 : trusted.now()
  }
}
