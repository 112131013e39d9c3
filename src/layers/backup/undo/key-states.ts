import { errorOf, failure } from '../../../base/protocol/errors.ts'
import { hash64 } from '../../../base/protocol/keys/partitioning.ts'

/** What an undo knows about the present of a key. */
export interface KeyState {
  /** Of the last change, even if that was a delete. */
  readonly revision: number
  /** See `digestOf`. */
  readonly digest: number
  /** How many transactions of the window wrote the key. */
  readonly writes: number
  /** How many of the key's newest changes in the window another undo has reverted. */
  readonly reverted: number
  /** A write has followed that reverts none of the window, so no earlier one may be reverted. */
  readonly isBlocked: boolean
}

export const ABSENT = 0
export const UNWRITTEN: KeyState = {
  revision: 0,
  digest: ABSENT,
  writes: 0,
  reverted: 0,
  isBlocked: false
}
/** The table then takes 208 MiB. */
export const KEYS_MAX = 6_000_000
const LOAD_MAX = 0.75
const FIRST_SLOTS = 1_024
const BLOCKED = 2 ** 31

/** Identifies a value well enough to notice that it is another. */
export const digestOf = (value: Uint8Array | undefined): number =>
  value === undefined ? ABSENT : Number(hash64(value) & 0xffffn) | 1

class Columns {
  /** 53 bits of the key's hash, or 0 in a free slot. */
  readonly hashes: Float64Array
  readonly revisions: Float64Array
  readonly digests: Uint16Array
  readonly writes: Uint32Array
  /** `reverted`, plus BLOCKED. */
  readonly marks: Uint32Array

  constructor(slots: number) {
    this.hashes = new Float64Array(slots)
    this.revisions = new Float64Array(slots)
    this.digests = new Uint16Array(slots)
    this.writes = new Uint32Array(slots)
    this.marks = new Uint32Array(slots)
  }

  /** The slot of the hash, or the free one that it would take. */
  slotOf(hash: number): number {
    const { hashes } = this
    let slot = hash % hashes.length
    while (hashes[slot] !== 0 && hashes[slot] !== hash) slot = (slot + 1) % hashes.length
    return slot
  }

  read(slot: number): KeyState {
    const mark = this.marks[slot] as number
    return {
      revision: this.revisions[slot] as number,
      digest: this.digests[slot] as number,
      writes: this.writes[slot] as number,
      reverted: mark % BLOCKED,
      isBlocked: mark >= BLOCKED
    }
  }

  write(slot: number, hash: number, state: KeyState): void {
    const { revision, digest, writes, reverted, isBlocked } = state
    this.hashes[slot] = hash
    this.revisions[slot] = revision
    this.digests[slot] = digest
    this.writes[slot] = writes
    this.marks[slot] = reverted + (isBlocked ? BLOCKED : 0)
  }
}

/**
 * A hash table with 26 bytes per slot, whatever the sizes of keys and values. If two keys have the
 * same hash, the revision check of a commit fails, so nothing wrong is written.
 */
export class KeyStates {
  size = 0
  readonly #keysMax: number
  #columns = new Columns(FIRST_SLOTS)

  constructor(keysMax = KEYS_MAX) {
    this.#keysMax = keysMax
  }

  get(key: Uint8Array): KeyState | undefined {
    const slot = this.#columns.slotOf(hashOf(key))
    return this.#columns.hashes[slot] === 0 ? undefined : this.#columns.read(slot)
  }

  /** Throws KeyMeshError if the key is one too many. */
  set(key: Uint8Array, state: KeyState): void {
    const hash = hashOf(key)
    const slot = this.#columns.slotOf(hash)
    if (this.#columns.hashes[slot] === 0 && ++this.size > this.#keysMax) {
      const message =
        `more than ${this.#keysMax} keys were written in this time, which is the maximum of an ` +
        'undo. Choose a shorter time or a longer prefix, or use "keymesh restore --at"'
      throw errorOf(failure('too_large', message))
    }
    this.#columns.write(slot, hash, state)
    if (this.size > LOAD_MAX * this.#columns.hashes.length) this.#grow()
  }

  #grow(): void {
    const old = this.#columns
    const columns = new Columns(2 * old.hashes.length)
    old.hashes.forEach((hash, slot) => {
      if (hash !== 0) columns.write(columns.slotOf(hash), hash, old.read(slot))
    })
    this.#columns = columns
  }
}

const hashOf = (key: Uint8Array): number => Number(hash64(key) >> 11n) || 1
