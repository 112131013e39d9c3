import { indexOfFirst } from '../../../base/platform/binary-search.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { KeyRange } from '../../../base/platform/state-store.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { keyAfter } from '../../../base/protocol/reads/scan.ts'
import { keyOfText, keyText } from '../structures/key-text.ts'
import { SortedList } from '../structures/sorted-list.ts'
import { ChangeOrder } from './change-order.ts'
import type { Slot } from './record-cache.ts'

/** Only damage puts a key into two groups, but one of them must not hide the other. */
export interface ListedKey {
  /** The row key as `keyText`. */
  readonly text: string
  readonly group: GroupId
}

/** All keys k with gte <= k < lt, in ascending order. */
interface Listing {
  readonly gte: string
  readonly lt: string
  readonly keys: ListedKey[]
}

/** The unit of eviction. Runs may touch, but then neither is empty. */
interface Run extends Listing {
  /** The list that has this run. */
  readonly runs: SortedList<Run>
  /** Whether it was read since it was split off, or since an eviction spared it. */
  isRead: boolean
}

/** What a directory knows about the beginning of a range, in the direction of the range. */
export interface KnownStart {
  /** All keys that come before `rest`. */
  readonly keys: readonly ListedKey[]
  /** The range itself if nothing is known. */
  readonly rest: KeyRange
  /** Whether `rest` is empty. */
  readonly isWhole: boolean
}

/** Takes the keys of a page in the direction of its range, and `next` as in RangePage. */
export type EndFill = (keys: ListedKey[], next: Uint8Array | undefined) => void

/** A fill may read this many keys more than its reader needs, for the next reads of a queue. */
export const SPARE_KEYS = 16
/** The approximate memory of a key and of a run, without their characters. */
const KEY_BYTES = 72
const RUN_BYTES = 256
/** The most keys of a new run. It may grow to twice as many. */
const RUN_KEYS = 128
/** A fill ends where this many unflushed keys have been added to it. */
const UNFLUSHED_KEYS_MAX = 1_024
/** An eviction frees this share of the budget, so that few insertions need one. */
const EVICTED_SHARE = 1 / 32
/** A fill may take this share of the free budget for keys that no reader has asked for yet. */
const READ_AHEAD_SHARE = 1 / 1_024

/** The memory that the directories of a node share. It evicts runs by the clock algorithm. */
export class DirectoryBudget {
  bytes = 0
  readonly #bytesMax: number
  /** The next candidate for eviction is first. */
  readonly #runs = new Set<Run>()

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /** Reading ahead saves later scans their iterators, unless the keys would evict others. */
  get readAheadKeys(): number {
    return Math.floor((READ_AHEAD_SHARE * Math.max(0, this.#bytesMax - this.bytes)) / KEY_BYTES)
  }

  insert(run: Run): void {
    run.runs.insert(run, endsAfter(run.gte))
    this.#runs.add(run)
    this.bytes += bytesOf(run)
  }

  delete(run: Run): void {
    run.runs.delete(endsAfter(run.gte))
    this.#runs.delete(run)
    this.bytes -= bytesOf(run)
  }

  trim(): void {
    if (this.bytes <= this.#bytesMax) return
    for (const run of this.#runs) {
      if (this.bytes <= (1 - EVICTED_SHARE) * this.#bytesMax) return
      if (run.isRead) {
        run.isRead = false
        this.#runs.delete(run)
        this.#runs.add(run)
      } else this.delete(run)
    }
  }
}

/**
 * The current keys of the ranges that short scans have read, so that the next scan needs no
 * iterator of LevelDB, which costs about 100 µs and another thread. Writes keep those ranges up to
 * date: a read sees what was appended to one, and does not step over what was deleted from it.
 *
 * Each group has a directory of its rows, and the node has one of the user keys of all groups.
 */
export class KeyDirectory {
  /** The owner adds at least each slot that it passes to `onChange`. */
  unflushed = new ChangeOrder()
  readonly #budget: DirectoryBudget
  readonly #admits: (slot: Slot) => boolean
  readonly #runs = new SortedList<Run>()

  /** No run covers a key after a change that `admits` rejects. */
  constructor(budget: DirectoryBudget, admits: (slot: Slot) => boolean = () => true) {
    this.#budget = budget
    this.#admits = admits
  }

  /** Divides `range` where the known keys end, or after `keysMax` of them. */
  knownStart(range: KeyRange, keysMax: number): KnownStart {
    const { reverse = false } = range
    const [gte, lt] = [keyText(range.gte), keyText(range.lt)]
    const origin = reverse ? lt : gte
    const keys: ListedKey[] = []
    const endAt = (bound: string): KnownStart => {
      const isWhole = reverse ? bound <= gte : bound >= lt
      if (bound === origin) return { keys, rest: range, isWhole }
      const key = isWhole ? range[reverse ? 'gte' : 'lt'] : keyOfText(bound)
      return { keys, rest: reverse ? { ...range, lt: key } : { ...range, gte: key }, isWhole }
    }
    let reached = origin
    for (const run of this.#runs.from(reverse ? (it) => it.gte >= lt : endsAfter(gte), reverse)) {
      if (reverse ? run.lt < reached || reached <= gte : run.gte > reached || reached >= lt) break
      run.isRead = true
      const [from, to] = [countBelow(run.keys, gte), countBelow(run.keys, lt)]
      for (let i = from; i < to; i++) {
        const key = run.keys[reverse ? from + to - 1 - i : i] as ListedKey
        if (keys.length >= keysMax && key.text !== keys.at(-1)?.text)
          return endAt(reverse ? `${key.text}\0` : key.text)
        keys.push(key)
      }
      reached = reverse ? run.gte : run.lt
    }
    return endAt(reached)
  }

  /**
   * Call before reading a page of `range`. The page may show the store at any moment from now on,
   * because the changes of all flushes that end meanwhile are applied to it.
   */
  beginFill(range: KeyRange): EndFill {
    const orders = [this.unflushed]
    return (keys, next) => {
      for (const { successor } of orders) if (successor !== undefined) orders.push(successor)
      if (orders.at(-1) !== this.unflushed) return
      if (orders.length > 1) probe('storage: a flush ends during a read of keys')
      if (range.reverse) keys.reverse()
      let covered = rangeBefore(range, next)
      for (const order of orders) covered = this.#applyChanges(order, covered, keys)
      const [gte, lt] = [keyText(covered.gte), keyText(covered.lt)]
      // Evict first, so that the reader finds the new keys however small the budget is.
      this.#budget.trim()
      this.#add({ gte, lt, keys: keys.slice(countBelow(keys, gte), countBelow(keys, lt)) })
    }
  }

  /** Call after each change, unless it replaces the value of a key and is admitted. */
  onChange(slot: Slot): void {
    if (this.#runs.isEmpty) return
    const text = keyText(slot.key)
    const run = this.#runs.at(endsAfter(text))
    if (run === undefined || run.gte > text) return
    const budget = this.#budget
    if (!this.#admits(slot)) return budget.delete(run)
    budget.bytes += applyChange(run.keys, text, slot) * (KEY_BYTES + text.length)
    if (run.keys.length === 0) this.#add(run)
    else if (run.keys.length > 2 * RUN_KEYS) {
      budget.delete(run)
      // A range that only grows is given up, so that one scan does not burden a bulk load.
      if (run.isRead) this.#insert(run, false)
    }
    budget.trim()
  }

  /** Call when a flush has ended, with the slots that are still unflushed. */
  onFlushed(slots: readonly Slot[]): void {
    this.unflushed.successor = new ChangeOrder(slots)
    this.unflushed = this.unflushed.successor
  }

  /** Forgets all keys and changes, and cancels the fills in progress. */
  clear(): void {
    for (const run of [...this.#runs.from(() => true)]) this.#budget.delete(run)
    this.unflushed = new ChangeOrder()
  }

  /** Returns the beginning of `range` in which `keys` then have all changes of `order`. */
  #applyChanges(order: ChangeOrder, range: KeyRange, keys: ListedKey[]): KeyRange {
    const lengthMax = keys.length + UNFLUSHED_KEYS_MAX
    for (const slot of order.within(range)) {
      if (keys.length === lengthMax || !this.#admits(slot))
        return rangeBefore(range, range.reverse ? keyAfter(slot.key) : slot.key)
      applyChange(keys, keyText(slot.key), slot)
    }
    return range
  }

  /** Replaces what is known about the span of `listing`, and joins it to the runs that it touches. */
  #add({ gte, lt, keys }: Listing): void {
    if (gte >= lt) return
    const touched: Run[] = []
    for (const run of this.#runs.from((it) => it.lt >= gte)) {
      if (run.gte > lt) break
      touched.push(run)
    }
    for (const run of touched) this.#budget.delete(run)
    const [first, last] = [touched[0], touched.at(-1)]
    const before = first?.keys.slice(0, countBelow(first.keys, gte)) ?? []
    const after = last?.keys.slice(countBelow(last.keys, lt)) ?? []
    const joined = {
      gte: first !== undefined && first.gte < gte ? first.gte : gte,
      lt: last !== undefined && last.lt > lt ? last.lt : lt,
      keys: before.concat(keys, after)
    }
    this.#insert(joined, true)
  }

  /** Divides `listing` into runs of equal size. */
  #insert({ gte, lt, keys }: Listing, isRead: boolean): void {
    const size = Math.ceil(keys.length / Math.ceil(keys.length / RUN_KEYS)) || 1
    for (let start = gte, end = size; start < lt; end += size) {
      const bound = keys[end]?.text ?? lt
      const own = keys.slice(countBelow(keys, start), countBelow(keys, bound))
      if (bound > start)
        this.#budget.insert({ gte: start, lt: bound, keys: own, runs: this.#runs, isRead })
      start = bound
    }
  }
}

const endsAfter =
  (text: string) =>
  (run: Run): boolean =>
    run.lt > text

const countBelow = (keys: readonly ListedKey[], bound: string): number =>
  indexOfFirst(keys, ({ text }) => text >= bound)

const bytesOf = ({ gte, lt, keys }: Listing): number =>
  keys.reduce((sum, { text }) => sum + KEY_BYTES + text.length, RUN_BYTES + gte.length + lt.length)

/** The part of a range that a page with the bound `next` covers. */
function rangeBefore({ gte, lt, reverse }: KeyRange, next: Uint8Array | undefined): KeyRange {
  return reverse ? { gte: next ?? gte, lt, reverse } : { gte, lt: next ?? lt }
}

/** `text` is the key of the slot. Returns by how much the number of keys has changed. */
function applyChange(keys: ListedKey[], text: string, { group, value }: Slot): number {
  let at = countBelow(keys, text)
  while (keys[at]?.text === text && keys[at]?.group !== group) at++
  const isListed = keys[at]?.text === text
  if (isListed === (value !== undefined)) return 0
  if (isListed) keys.splice(at, 1)
  else keys.splice(at, 0, { text, group })
  return isListed ? -1 : 1
}
