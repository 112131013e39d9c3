import { type Stamp, stampAfter } from '../../../base/protocol/history/stamp.ts'

/** The stamp of an entry. It exceeds that of the log, whatever the leader has proposed. */
export function entryStamp(ofLog: Stamp, proposed: Stamp): Stamp {
  return ofLog === 0 ? proposed : Math.max(stampAfter(ofLog), proposed)
}

/**
 * The stamps of one partition (docs/contributing/internals.md). The rules are model-checked in
 * test/model/stamps.ts.
 */
export class PartitionStamps {
  readonly #oldestPending: () => Stamp
  #applied: Stamp
  #ofCommit: Stamp = 0
  #isInEntry = false

  /** `oldestPending` is the lowest stamp of any prepared part or chunked write, or Infinity. */
  constructor(applied: Stamp, oldestPending: () => Stamp) {
    this.#applied = applied
    this.#oldestPending = oldestPending
  }

  /** The stamp of the last entry that concerned the partition. No change has a higher one. */
  get applied(): Stamp {
    return this.#applied
  }

  /** The stamp of the change that is being applied. */
  get ofChange(): Stamp {
    return this.#ofCommit || this.#applied
  }

  /**
   * No change at or below this stamp can follow. It is 0 while a write from before cluster version
   * 4 is pending.
   */
  get closed(): Stamp {
    return this.closedAt(this.#isInEntry ? this.#applied - 1 : this.#applied)
  }

  /** Like `closed`, given that all entries up to the stamp `ofLog` are applied. */
  closedAt(ofLog: Stamp): Stamp {
    return Math.max(0, Math.min(ofLog, this.#oldestPending() - 1))
  }

  beginEntry(stamp: Stamp): void {
    this.#applied = stamp
    this.#isInEntry = true
  }

  endEntry(): void {
    this.#isInEntry = false
  }

  /** Takes the stamp of a log that splits, whose last entries may have concerned others. */
  inherit(ofLog: Stamp): void {
    this.#applied = ofLog
  }

  /** Applies changes that were committed earlier, at `stamp`. With 0, they get the entry's. */
  applyAt(stamp: Stamp, apply: () => void): void {
    this.#ofCommit = stamp
    apply()
    this.#ofCommit = 0
  }
}
