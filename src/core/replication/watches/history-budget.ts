import { indexOfFirst } from '../../../base/platform/binary-search.ts'
import type { History } from './watch-history.ts'

/** A generation is the changes that have filled this fraction of the node's limit. */
const GENERATION_SHARE = 1 / 64
/** An eviction examines all histories. To be rare, it frees this fraction of the node's limit. */
const FREED_SHARE = 1 / 64
/** The histories divide this fraction of the node's limit, and keep that whatever its age. */
const RESERVED_SHARE = 1 / 4
/** The ages of restored changes are unknown. They are spread over this many generations. */
const RESTORED_GENERATIONS = 16

export interface HistoryLimits {
  /** `historyChangesMax` and `historyBytesMax` apply per group. */
  readonly historyChangesMax: number
  readonly historyBytesMax: number
  readonly nodeHistoryBytesMax: number
}

/** The last position that a history has got in a generation. */
interface Mark {
  readonly generation: number
  position: number
}

interface Account {
  /** The size of the history as last counted. */
  bytes: number
  /** Oldest first. */
  readonly marks: Mark[]
}

/**
 * Keeps the watch histories of a node within their limits. The oldest changes of all partitions
 * leave first, so a watch that keeps up loses nothing to the writes of other partitions.
 */
export class HistoryBudget {
  readonly #limits: HistoryLimits
  readonly #accounts = new Map<History, Account>()
  #bytes = 0
  #generation = 0
  #generationBytes = 0

  constructor(limits: HistoryLimits) {
    this.#limits = limits
  }

  get bytes(): number {
    return this.#bytes
  }

  add(history: History): void {
    this.#accounts.set(history, { bytes: 0, marks: [] })
  }

  remove(history: History): void {
    this.#bytes -= this.#accountOf(history).bytes
    this.#accounts.delete(history)
  }

  /** The bytes that the history has got since its last `release`. */
  addedBytes(history: History): number {
    return history.bytes - this.#accountOf(history).bytes
  }

  /** Lets `evict` take the changes up to `position`, and applies the limits of one group. */
  release(history: History, position: number): void {
    const account = this.#accountOf(history)
    const { marks } = account
    const last = marks.at(-1)
    const added = history.bytes - account.bytes
    if (last?.generation === this.#generation) last.position = position
    else if (history.latest > (last?.position ?? 0))
      marks.push({ generation: this.#generation, position })
    this.#generationBytes += added
    this.#bytes += added
    account.bytes += added
    // This runs for every entry, and `#shrink` reads the oldest change, which no CPU cache holds.
    const { historyChangesMax, historyBytesMax } = this.#limits
    if (history.count > historyChangesMax || history.bytes > historyBytesMax) this.#shrink(history)
  }

  /** Like `release`, for the changes up to `position` that were prepended. */
  releaseRestored(history: History, position: number): void {
    const step = (position - history.compactedUpTo) / RESTORED_GENERATIONS
    const { marks } = this.#accountOf(history)
    for (let age = 0; age < RESTORED_GENERATIONS; age++)
      marks.unshift({ generation: -1 - age, position: Math.floor(position - age * step) })
    this.#shrink(history)
  }

  /** Applies the node's limit. Call it after releasing all changes of a batch of entries. */
  evict(): void {
    const { nodeHistoryBytesMax } = this.#limits
    if (this.#generationBytes >= GENERATION_SHARE * nodeHistoryBytesMax) {
      this.#generation++
      this.#generationBytes = 0
    }
    if (this.#bytes > nodeHistoryBytesMax)
      this.#evictDownTo((1 - FREED_SHARE) * nodeHistoryBytesMax)
  }

  evictUpTo(history: History, position: number): void {
    history.evictUpTo(position, 0)
    this.#count(history)
  }

  #evictDownTo(bytesMax: number): void {
    const reserved = (RESERVED_SHARE * this.#limits.nodeHistoryBytesMax) / this.#accounts.size
    const oldestLast: [Mark, History][] = []
    const enqueue = (history: History): void => {
      const { bytes, marks } = this.#accountOf(history)
      const [mark] = marks
      if (bytes <= reserved || mark === undefined) return
      const at = indexOfFirst(oldestLast, ([other]) => other.generation < mark.generation)
      oldestLast.splice(at, 0, [mark, history])
    }
    for (const history of this.#accounts.keys()) enqueue(history)
    while (this.#bytes > bytesMax && oldestLast.length > 0) {
      const [{ position }, history] = oldestLast.pop() as [Mark, History]
      history.evictUpTo(position, reserved)
      this.#count(history)
      enqueue(history)
    }
  }

  #shrink(history: History): void {
    history.shrink(this.#limits.historyChangesMax, this.#limits.historyBytesMax)
    this.#count(history)
  }

  #count(history: History): void {
    const account = this.#accountOf(history)
    this.#bytes += history.bytes - account.bytes
    account.bytes = history.bytes
    while ((account.marks[0]?.position ?? Infinity) < history.oldest) account.marks.shift()
  }

  #accountOf(history: History): Account {
    return this.#accounts.get(history) as Account
  }
}
