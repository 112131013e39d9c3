import { Malformed, NO_BYTES } from '../../../base/protocol/bytes.ts'
import { hashItem, type MultisetHash } from '../rows/multiset-hash.ts'
import { expiryKey, readExpiryKey } from '../rows/row-keys.ts'
import type { Table } from '../rows/rows.ts'
import { ExpiredRuns } from './expired-runs.ts'

/**
 * Indexes keys by expiry time. Each key with a TTL has an empty row in the table, so the index
 * takes no memory and survives restarts and snapshots.
 */
export class ExpiryIndex {
  /** When the sweeper must run next (Unix ms): a lower bound of all expiry times. */
  soonest = 0
  /** The number of keys swept since the state was opened. */
  expiredCount = 0
  readonly runs = new ExpiredRuns()
  readonly #table: Table
  readonly #hash: MultisetHash

  constructor(table: Table, hash: MultisetHash) {
    this.#table = table
    this.#hash = hash
  }

  /** Moves `key` from expiry time `before` to `after`. Undefined means no TTL. */
  update(key: Uint8Array, before: number | undefined, after: number | undefined): void {
    if (before === after) return
    if (before !== undefined) this.#remove(expiryKey(before, key))
    if (after === undefined) return
    const rowKey = expiryKey(after, key)
    this.#hash.add(hashItem(rowKey, NO_BYTES, 0))
    this.#table.set(rowKey, NO_BYTES)
    this.schedule(after)
  }

  schedule(time: number): void {
    if (time < this.soonest) this.soonest = time
  }

  /** Deletes an expiry row. The row is missing if the key was written before this index existed. */
  #remove(rowKey: Uint8Array): void {
    if (this.#table.get(rowKey) === undefined) return
    this.#hash.remove(hashItem(rowKey, NO_BYTES, 0))
    this.#table.set(rowKey, undefined)
  }
}

export function checkExpiryRow(key: Uint8Array, value: Uint8Array): void {
  readExpiryKey(key)
  if (value.length > 0) throw new Malformed('an expiry row must have an empty value')
}
