import type { Clock, Timers } from '../../../base/platform/clock.ts'
import { LARGE_BYTES_MIN, LargeKeys } from '../../../base/platform/large-keys.ts'
import { TurnAllowance } from '../../../base/platform/turn-allowance.ts'
import type { EncodedRead } from '../../../base/protocol/reads/get-many.ts'
import type { PeerId } from '../../../base/transport/transport.ts'
import { keyText } from '../../state/rows/row-keys.ts'

/** Reading and sending this much takes about 10 ms. */
const BYTES_PER_TURN = 2 * 1024 * 1024
/** Looking a key up takes about as long as reading this many bytes. */
const LOOKUP_BYTES = 2_048
/** A read of more keys counts as large, whatever their values. */
const SMALL_READ_KEYS_MAX = 16

interface DeferredRead {
  readonly sender: PeerId
  readonly keys: readonly Uint8Array[]
  readonly run: () => void
}

/**
 * Spreads reads of large values over several turns of the event loop. A thousand of them in one
 * turn would take a gigabyte of memory, and would delay Raft messages by seconds.
 *
 * The size of a value is unknown before the read, so small reads wait too. To keep that short, they
 * overtake the reads of many keys, and of keys that were large recently.
 */
export class ReadPacer {
  readonly #allowance: TurnAllowance
  readonly #largeKeys: LargeKeys
  readonly #large = new FairQueue('oldest')
  /** A small read that arrives after a burst of large ones does not wait for all of them. */
  readonly #unknown = new FairQueue('oldest and newest')

  constructor(clock: Clock, timers: Timers) {
    this.#largeKeys = new LargeKeys(clock)
    this.#allowance = new TurnAllowance(timers, BYTES_PER_TURN, () => this.#resume())
  }

  get waiting(): number {
    return this.#large.size + this.#unknown.size
  }

  /** Whether further reads must be deferred. */
  get isSpent(): boolean {
    return this.#allowance.isSpent
  }

  onRead(key: Uint8Array, bytes: number): void {
    if (bytes < LARGE_BYTES_MIN) return
    this.#allowance.spend(bytes)
    this.#largeKeys.add(keyText(key))
  }

  /** `reads` are those of the first keys. */
  onReadMany(keys: readonly Uint8Array[], reads: readonly (EncodedRead | undefined)[]): void {
    for (const [i, one] of reads.entries()) {
      const bytes = one?.read.length ?? 0
      this.#allowance.spend(LOOKUP_BYTES + bytes)
      if (bytes >= LARGE_BYTES_MIN) this.#largeKeys.add(keyText(keys[i] as Uint8Array))
    }
  }

  /** Runs the read in a later turn. Call it only while `isSpent` is true. */
  defer(read: DeferredRead): void {
    this.#unknown.add(read)
  }

  #isLarge({ keys }: DeferredRead): boolean {
    return (
      keys.length > SMALL_READ_KEYS_MAX || keys.some((key) => this.#largeKeys.has(keyText(key)))
    )
  }

  #resume(): void {
    while (!this.isSpent && this.#unknown.size > 0) {
      const read = this.#unknown.take() as DeferredRead
      if (this.#isLarge(read)) this.#large.add(read)
      else read.run()
    }
    do this.#large.take()?.run()
    while (!this.isSpent && this.#large.size > 0)
  }
}

/** A queue in which the senders take turns. */
class FairQueue {
  size = 0
  readonly #alternates: boolean
  /** In the order in which the senders are served. */
  readonly #bySender = new Map<PeerId, { readonly reads: DeferredRead[]; takesNewest: boolean }>()

  constructor(order: 'oldest' | 'oldest and newest') {
    this.#alternates = order !== 'oldest'
  }

  add(read: DeferredRead): void {
    this.#bySender.getOrInsert(read.sender, { reads: [], takesNewest: false }).reads.push(read)
    this.size++
  }

  take(): DeferredRead | undefined {
    for (const [sender, queue] of this.#bySender) {
      const read = queue.takesNewest ? queue.reads.pop() : queue.reads.shift()
      queue.takesNewest = this.#alternates && !queue.takesNewest
      this.size--
      this.#bySender.delete(sender)
      if (queue.reads.length > 0) this.#bySender.set(sender, queue)
      return read
    }
    return undefined
  }
}
