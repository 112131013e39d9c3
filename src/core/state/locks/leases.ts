import { equalBytes } from '../../../base/protocol/bytes.ts'
import type { LockCheck } from '../../../base/protocol/commit/transaction.ts'
import type { KeyRecord } from '../../../base/protocol/keys/record.ts'
import { LEASED_KEYS_MAX } from '../../../base/protocol/limits.ts'
import type { Hold } from '../keys/holds.ts'
import type { CommandPosition, Keys } from '../keys/keys.ts'
import { keyText } from '../rows/row-keys.ts'

type Write = Hold & { readonly type: 'write' }

interface LeaseDeps {
  readonly keys: Keys
  /** Whether a prepared transaction has read the key or will write it. */
  isHeld(key: Uint8Array): boolean
  /** Takes a value from the group's counter. */
  nextPosition(): CommandPosition
}

/**
 * Keys that live as long as a lock grant. The command that ends a grant expires its keys. Only a
 * key that a prepared transaction holds outlives its grant, until that transaction is decided.
 */
export class Leases {
  /** The number of keys that have ended with their grant since the state was opened. */
  expiredCount = 0
  readonly #deps: LeaseDeps

  constructor(deps: LeaseDeps) {
    this.#deps = deps
  }

  keysOf(token: number): readonly Uint8Array[] {
    return this.#deps.keys.leases.keysOf(token)
  }

  has(token: number, key: Uint8Array): boolean {
    return this.keysOf(token).some((one) => equalBytes(one, key))
  }

  hasEnded(record: KeyRecord | undefined): boolean {
    return record?.lease !== undefined && this.keysOf(record.lease).length === 0
  }

  /**
   * Leases the tentative writes (by `keyText`) that the `fences` name. Returns false if a grant
   * could then exceed its limit of keys, counting those that prepared transactions will add.
   */
  bind(
    fences: readonly LockCheck[],
    written: Map<string, Write>,
    prepared: { all(): Iterable<{ readonly holds: readonly Hold[] }> }
  ): boolean {
    for (const { token, leasedKey } of fences) {
      const write = leasedKey && written.get(keyText(leasedKey))
      if (write?.next === undefined) continue
      written.set(keyText(write.key), { ...write, next: { ...write.next, lease: token } })
      const keys = this.keysOf(token)
      const pending = [...written.values(), ...[...prepared.all()].flatMap(({ holds }) => holds)]
      const added = pending.filter(
        (hold) =>
          hold.type === 'write' &&
          hold.next?.lease === token &&
          !keys.some((key) => equalBytes(key, hold.key))
      )
      if (keys.length + added.length > LEASED_KEYS_MAX) return false
    }
    return true
  }

  onGrantEnd(token: number): void {
    this.#expire(this.#deps.keys.leases.take(token).filter((key) => !this.#deps.isHeld(key)))
  }

  /** Expires the keys that only this transaction has kept alive. Call after its writes. */
  onResolved(holds: readonly Hold[]): void {
    const { keys, isHeld } = this.#deps
    const ended = holds.filter(
      ({ type, key }) => type !== 'lock' && !isHeld(key) && this.hasEnded(keys.stored(key))
    )
    this.#expire(ended.map(({ key }) => key))
  }

  /**
   * Takes a position of its own: the keys of all grants of a command may exceed a watch response.
   */
  #expire(keys: readonly Uint8Array[]): void {
    if (keys.length === 0) return
    const position = this.#deps.nextPosition()
    for (const key of keys) this.#deps.keys.expireNow(key, position)
    this.expiredCount += keys.length
  }
}
