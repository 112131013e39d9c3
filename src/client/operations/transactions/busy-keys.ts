import { LruMap } from '../../../base/platform/lru-map.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import type { DataOperation } from '../../../base/protocol/key-operation.ts'
import { nameOfKey } from './transaction-steps.ts'

const KEYS_MAX = 1_000

/**
 * Estimates which key of a transaction others write most often. That key's partition should be the
 * anchor, which takes no intent for them to meet.
 */
export class BusyKeys {
  /** By key name. An abort names no key, but only a busy key is in many aborted transactions. */
  readonly #conflicts = new LruMap<string, number>(KEYS_MAX)

  onConflict(key: Uint8Array): void {
    const name = nameOfKey(key)
    this.#conflicts.set(name, (this.#conflicts.get(name) ?? 0) + 1)
  }

  /**
   * The key with the most conflicts, or else an incremented one. The lowest key wins a tie, because
   * two transactions that are each anchored at the other's intent would both abort.
   */
  busiestOf(writes: readonly DataOperation[]): Uint8Array | undefined {
    let busiest: Uint8Array | undefined
    let highest = 0
    for (const { type, key } of writes) {
      const conflicts = this.#conflicts.size > 0 ? (this.#conflicts.get(nameOfKey(key)) ?? 0) : 0
      const score = 2 * conflicts + Number(type === 'increment')
      if (score > highest || (score === highest && busiest && compareBytes(key, busiest) < 0)) {
        busiest = key
        highest = score
      }
    }
    return busiest
  }
}
