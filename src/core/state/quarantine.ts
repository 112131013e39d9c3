import { DATA_PREFIX, isBlockKey, keyText, numberInKey, userKeyOf } from './row-keys.ts'

/** A large value that is unreadable. Its reference has a checksum, which proves both fields. */
export interface LostValue {
  readonly rowKey: Uint8Array
  /** The first bytes of the record, which include all fields before the value. */
  readonly head: Uint8Array
}

/**
 * What a replica cannot read of a partition whose other rows are proven intact. It is not part of
 * the replicated state: a read returns what an intact replica would return, or throws StateDamaged.
 */
export class Quarantine {
  /** Set by a leader when a write needs a lost value only to record it. */
  suspendsHistory = false
  /**
   * Whether the lost keys are unknown, because one hash covers the key and the value of a small
   * record. Any key that seems absent may then be one of them.
   */
  readonly hasUnknownKeys: boolean
  readonly #stored: Map<string, LostValue>
  /** Those of `#stored` that an unflushed write has replaced. */
  readonly #replaced = new Set<string>()
  readonly #blocks: Set<number>

  constructor(values: readonly LostValue[] | 'unknown', blockKeys: readonly Uint8Array[] = []) {
    this.#blocks = new Set(blockKeys.map(numberInKey))
    const known = values === 'unknown' ? [] : values
    this.hasUnknownKeys = values === 'unknown'
    this.#stored = new Map(known.map((value) => [keyText(value.rowKey), value]))
  }

  /** The user keys whose current values are known to be lost. */
  get keys(): readonly Uint8Array[] {
    return [...this.#stored].flatMap(([name, { rowKey }]) =>
      this.#replaced.has(name) ? [] : [userKeyOf(rowKey)]
    )
  }

  /** The numbers of the lost blocks of the history. */
  get blocks(): readonly number[] {
    return [...this.#blocks]
  }

  /** The last block of the history that is lost, or -1. */
  get lastBlock(): number {
    return Math.max(-1, ...this.#blocks)
  }

  get hasOnlyBlocks(): boolean {
    return !this.hasUnknownKeys && this.#stored.size === 0
  }

  get isEmpty(): boolean {
    return this.hasOnlyBlocks && this.#blocks.size === 0
  }

  /** Whether the stored version of the row may be unreadable or missing. */
  covers(rowKey: Uint8Array): boolean {
    if (isBlockKey(rowKey)) return this.#blocks.has(numberInKey(rowKey))
    return this.hasUnknownKeys ? rowKey[0] === DATA_PREFIX[0] : this.#stored.has(keyText(rowKey))
  }

  headOf(rowKey: Uint8Array): Uint8Array | undefined {
    const name = keyText(rowKey)
    return this.#replaced.has(name) ? undefined : this.#stored.get(name)?.head
  }

  onWritten(rowKey: Uint8Array): void {
    if (this.#stored.has(keyText(rowKey))) this.#replaced.add(keyText(rowKey))
  }

  onFlushed(rows: readonly { readonly key: Uint8Array }[]): void {
    for (const { key } of rows) {
      if (isBlockKey(key)) this.#blocks.delete(numberInKey(key))
      else this.#stored.delete(keyText(key))
    }
  }
}
