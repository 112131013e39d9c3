import type { Timers } from '../../platform/clock.ts'
import type { PeerId } from '../../transport/transport.ts'

/** Reading and sending this much takes about 10 ms. */
const BYTES_PER_TURN = 2 * 1024 * 1024
/** Smaller values are not counted: the limits on requests already bound their time per turn. */
const LARGE_BYTES_MIN = 8 * 1024

interface SenderQueue {
  readonly reads: (() => void)[]
  takesNewest: boolean
}

/**
 * Spreads reads of large values over several turns of the event loop. A thousand of them in one
 * turn would take a gigabyte of memory, and would delay Raft messages by seconds.
 *
 * The size of a value is unknown before the read, so small reads wait too. To keep that short, the
 * senders take turns, and each alternates between its oldest and its newest read.
 */
export class ReadPacer {
  readonly #timers: Timers
  /** In the order in which the senders are served. */
  readonly #queues = new Map<PeerId, SenderQueue>()
  #waiting = 0
  #spentBytes = 0

  constructor(timers: Timers) {
    this.#timers = timers
  }

  get waiting(): number {
    return this.#waiting
  }

  /** Whether further reads must be deferred. */
  get isSpent(): boolean {
    return this.#spentBytes >= BYTES_PER_TURN
  }

  /** Counts a value that was read. */
  spend(bytes: number): void {
    if (bytes < LARGE_BYTES_MIN) return
    if (this.#spentBytes === 0) this.#timers.nextTurn(() => this.#resume())
    this.#spentBytes += bytes
  }

  /** Runs `read` in a later turn. Call it only while `isSpent` is true. */
  defer(sender: PeerId, read: () => void): void {
    const queue = this.#queues.get(sender)
    if (queue === undefined) this.#queues.set(sender, { reads: [read], takesNewest: false })
    else queue.reads.push(read)
    this.#waiting++
  }

  #resume(): void {
    this.#spentBytes = 0
    // A sender that is served moves to the end of the map, where this loop reaches it again.
    for (const [sender, queue] of this.#queues) {
      if (this.isSpent) return
      const read = queue.takesNewest ? queue.reads.pop() : queue.reads.shift()
      queue.takesNewest = !queue.takesNewest
      this.#waiting--
      this.#queues.delete(sender)
      if (queue.reads.length > 0) this.#queues.set(sender, queue)
      read?.()
    }
  }
}
