import { LruMap } from '../../../base/platform/lru-map.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import type { DataOperation } from '../../../base/protocol/keys/operation.ts'
import { nameOfKey } from './transaction-steps.ts'

const KEYS_MAX = 1_000
/** A conflict says as much about a key as this many writes. */
const CONFLICT_WEIGHT = 8
const NEAR_SHARE = 2 / 3

/**
 * Estimates which key of a transaction is written most often. That key's partition should be the
 * anchor, which takes no intent for others to meet.
 */
export class BusyKeys {
  /** By key name. An abort names no key, but only a busy key is in many aborted transactions. */
  readonly #scores = new LruMap<string, number>(KEYS_MAX)

  onConflict(key: Uint8Array): void {
    const name = nameOfKey(key)
    this.#scores.set(name, (this.#scores.get(name) ?? 0) + CONFLICT_WEIGHT)
  }

  /** Counts the writes of counters and of known keys, because those in rounds have no conflicts. */
  onCommit(writes: readonly DataOperation[]): void {
    for (const { type, key } of writes) {
      const score = this.#scoreOf(key)
      if (score > 0 || type === 'increment') this.#scores.set(nameOfKey(key), score + 1)
    }
  }

  /**
   * Of the keys whose score is near the highest: the lowest incremented one, or else the lowest.
   * Two transactions that are each anchored at the other's intent would abort each other.
   */
  busiestOf(writes: readonly DataOperation[]): Uint8Array | undefined {
    const scores = writes.map(({ type, key }) => this.#scoreOf(key) + Number(type === 'increment'))
    const least = NEAR_SHARE * scores.reduce((a, b) => Math.max(a, b), 0)
    const near = writes.filter((_, i) => (scores[i] as number) > least)
    const counters = near.filter(({ type }) => type === 'increment')
    let busiest: Uint8Array | undefined
    for (const { key } of counters.length > 0 ? counters : near)
      if (busiest === undefined || compareBytes(key, busiest) < 0) busiest = key
    return busiest
  }

  #scoreOf(key: Uint8Array): number {
    return this.#scores.size > 0 ? (this.#scores.get(nameOfKey(key)) ?? 0) : 0
  }
}
