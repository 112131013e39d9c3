import { DATA_PREFIX, isBlockKey, keyText, numberInKey, userKeyOf } from './row-keys.ts'

/** A key record that is unreadable. The hash of the partition proves the hash that it claims. */
export interface LostValue {
  readonly rowKey: Uint8Array
  /**
   * Whether the key and the head are certain. The reference to a large value has a checksum of its
   * own, but one hash covers the key and the value of a small record.
   */
  readonly isProven: boolean
  /** Whether all members of the log have lost the record, and use the same unproven head. */
  readonly isAgreed?: boolean
  /**
   * The first bytes of the record, with all fields before the value. Undefined if unknown. It is
   * marked as a placeholder if even its revisions are made up.
   */
  readonly head: Uint8Array | undefined
  /** The length of the whole record. */
  readonly length: number
}

export interface Losses {
  readonly values: readonly LostValue[]
  /** The numbers of the lost blocks of the history. */
  readonly blocks: readonly number[]
}

/**
 * - `shared`: the replica applies only what an intact replica would apply in the same way.
 * - `alone`: it is the only voter, so no other replica can differ from it. Entries may rely on
 *   heads that are not proven, and on the absence of keys.
 * - `catching-up`: the peers are intact, but have overwritten the lost values. The replica applies
 *   the same writes, unless it would have to record a value as lost that they have recorded whole.
 */
export type QuarantineMode = 'shared' | 'alone' | 'catching-up'

/**
 * What a replica cannot read of a partition whose other rows are proven intact. It is not part of
 * the replicated state: a read returns what an intact replica would return, or fails.
 */
export class Quarantine {
  /** Set while a peer may have the lost rows, and is about to be asked for them. */
  awaitsRepair = false
  /** Set until the node has reported the keys. */
  hasNewKeys = true
  readonly mode: QuarantineMode
  readonly #stored: Map<string, LostValue>
  /** Those of `#stored` that no unflushed write has replaced. */
  readonly #current: Map<string, LostValue>
  readonly #unproven: Set<string>
  /** Those of `#unproven` that another replica may have intact. */
  readonly #unagreed: Set<string>
  readonly #blocks: Set<number>

  constructor({ values, blocks }: Losses, mode: QuarantineMode) {
    this.mode = mode
    this.#blocks = new Set(blocks)
    this.#stored = new Map(values.map((value) => [keyText(value.rowKey), value]))
    this.#current = new Map(this.#stored)
    const namesOf = (some: readonly LostValue[]) => new Set(some.map((one) => keyText(one.rowKey)))
    this.#unproven = namesOf(values.filter((one) => !one.isProven))
    this.#unagreed = namesOf(values.filter((one) => !one.isProven && !one.isAgreed))
  }

  /** Whether the damage may be in a key, so that any key which seems absent may be a lost one. */
  get hasUnknownKeys(): boolean {
    return this.#unproven.size > 0
  }

  /** Whether no entry may find a key absent, because another replica may have it. */
  get forbidsAbsence(): boolean {
    return this.#unagreed.size > 0 && this.mode !== 'alone'
  }

  /** The user keys whose current values are lost, as the damaged records name them. */
  get keys(): readonly Uint8Array[] {
    return Array.from(this.#current.values(), ({ rowKey }) => userKeyOf(rowKey))
  }

  /** The last block of the history that is lost, or -1. */
  get lastBlock(): number {
    return Math.max(-1, ...this.#blocks)
  }

  get isEmpty(): boolean {
    return this.#stored.size === 0 && this.#blocks.size === 0
  }

  /** Whether the stored version of the row may be unreadable or missing. */
  covers(rowKey: Uint8Array): boolean {
    if (isBlockKey(rowKey)) return this.#blocks.has(numberInKey(rowKey))
    return this.forbidsAbsence ? rowKey[0] === DATA_PREFIX[0] : this.#stored.has(keyText(rowKey))
  }

  valueAt(rowKey: Uint8Array): LostValue | undefined {
    return this.#current.get(keyText(rowKey))
  }

  /** Call after `placeholder` has been written in place of a record. */
  add(rowKey: Uint8Array, placeholder: Uint8Array): void {
    const name = keyText(rowKey)
    const value = { rowKey, isProven: false, head: placeholder, length: placeholder.length }
    for (const values of [this.#stored, this.#current]) values.set(name, value)
    this.#unproven.add(name)
    this.hasNewKeys = true
  }

  onWritten(rowKey: Uint8Array): void {
    const name = keyText(rowKey)
    this.#current.delete(name)
    this.#unproven.delete(name)
    this.#unagreed.delete(name)
  }

  onFlushed(rows: readonly { readonly key: Uint8Array }[]): void {
    for (const { key } of rows) {
      if (isBlockKey(key)) this.#blocks.delete(numberInKey(key))
      else if (this.valueAt(key) === undefined) this.#stored.delete(keyText(key))
    }
  }
}
