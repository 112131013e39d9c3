import { equalBytes, Malformed } from '../../../base/protocol/bytes.ts'
import { list } from '../../../base/protocol/encoding/layout.ts'
import { stateSlab } from '../../../base/protocol/encoding/slab.ts'
import { versioned } from '../../../base/protocol/encoding/union.ts'
import { KEY } from '../../../base/protocol/keys/operation.ts'
import { LEASED_KEYS_MAX } from '../../../base/protocol/limits.ts'
import { hashItem, type MultisetHash } from '../rows/multiset-hash.ts'
import { LEASE_KEY_BYTES, leaseKey } from '../rows/row-keys.ts'
import type { Table } from '../rows/rows.ts'

export const LEASED_KEYS = versioned<readonly Uint8Array[]>(
  { 1: list(LEASED_KEYS_MAX, KEY) },
  () => 1,
  () => 'unknown version of a lease'
)
const NONE: readonly Uint8Array[] = []

/**
 * The leased keys of each lock grant, in one row per fencing token. Only a grant that is held and
 * has keys has a row, so a key whose token has none has outlived its grant.
 */
export class LeaseIndex {
  readonly #table: Table
  readonly #hash: MultisetHash

  constructor(table: Table, hash: MultisetHash) {
    this.#table = table
    this.#hash = hash
  }

  keysOf(token: number): readonly Uint8Array[] {
    const row = this.#table.get(leaseKey(token))
    return row === undefined ? NONE : LEASED_KEYS.decode(row)
  }

  /** Moves `key` from the grant `before` to the grant `after`. Undefined means no lease. */
  update(key: Uint8Array, before: number | undefined, after: number | undefined): void {
    if (before === after) return
    if (before !== undefined) {
      const others = this.keysOf(before).filter((one) => !equalBytes(one, key))
      this.#store(before, others)
    }
    if (after !== undefined) this.#store(after, [...this.keysOf(after), key])
  }

  /** Removes the row of a grant, and returns its keys. */
  take(token: number): readonly Uint8Array[] {
    const keys = this.keysOf(token)
    if (keys.length > 0) this.#store(token, NONE)
    return keys
  }

  #store(token: number, keys: readonly Uint8Array[]): void {
    const rowKey = leaseKey(token)
    const before = this.#table.get(rowKey)
    const row = keys.length === 0 ? undefined : encodeKeys(keys)
    if (before !== undefined) this.#hash.remove(hashItem(rowKey, before, 0))
    if (row !== undefined) this.#hash.add(hashItem(rowKey, row, 0))
    if (before !== row) this.#table.set(rowKey, row)
  }
}

const encodeKeys = (keys: readonly Uint8Array[]) => stateSlab.copy(LEASED_KEYS.encode(keys))

/** Throws Malformed. */
export function checkLeaseRow(key: Uint8Array, value: Uint8Array): void {
  if (key.length !== LEASE_KEY_BYTES) throw new Malformed('invalid row key of a lease')
  if (LEASED_KEYS.decode(value).length === 0) throw new Malformed('a lease has no keys')
}
