import { indexOfFirst } from '../../../base/platform/binary-search.ts'
import type { KeyRange } from '../../../base/platform/state-store.ts'
import { keyOfText, keyText } from '../structures/key-text.ts'
import { isCacheable } from './record-cache.ts'

/** All keys k of a group with gte <= k < lt, in ascending order and as `keyText`. */
interface Run {
  readonly gte: string
  readonly lt: string
  readonly keys: string[]
}

/** A KeyRange with its bounds as `keyText`. */
interface Span extends Omit<Run, 'keys'> {
  readonly reverse: boolean
}

/** What a cache knows about the beginning of a range, in the direction of the range. */
export interface KnownStart {
  /** All keys that come before `rest`. */
  readonly keys: readonly string[]
  readonly rest: KeyRange
}

/** A run holds no key whose value is too large for the record cache. */
type ChangeKind = 'delete' | 'put' | 'largePut'

/** A range that is being read from the store. */
interface Fill extends Omit<Run, 'keys'> {
  /** The latest change of each key since the read began. */
  readonly changes: Map<string, ChangeKind>
  isOutdated: boolean
}

/** The approximate memory of a key or bound, without its characters. */
const KEY_BYTES = 40
/** The most keys in one cached range. This bounds the time to merge ranges or to insert a key. */
const RUN_KEYS_MAX = 8_192

/** The memory limit shared by all key order caches of a node. Exceeding it clears all of them. */
export class KeyOrderBudget {
  readonly #bytesMax: number
  readonly #users = new Set<KeyOrderCache>()
  #bytes = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  charge(user: KeyOrderCache, texts: readonly string[]): void {
    this.#users.add(user)
    for (const text of texts) this.#bytes += KEY_BYTES + text.length
    if (this.#bytes <= this.#bytesMax) return
    for (const each of this.#users) each.clear()
    this.#users.clear()
    this.#bytes = 0
  }
}

/**
 * Caches the keys of the ranges that short scans have read in one group. This avoids LevelDB
 * iterators, each of which costs about 100 µs. It also
 * lets a read begin after the stored rows whose deletion is not flushed yet.
 */
export class KeyOrderCache {
  readonly #budget: KeyOrderBudget
  /** In ascending order. Runs neither overlap nor touch. */
  #runs: Run[] = []
  readonly #fills = new Set<Fill>()

  constructor(budget: KeyOrderBudget) {
    this.#budget = budget
  }

  /** The first `limit` keys of the range in its direction, or undefined if they are not known. */
  find(range: KeyRange, limit: number): readonly string[] | undefined {
    const span = spanOf(range)
    const run = this.#runAt(span)
    const keys = run && firstKeys(run, span, limit)
    return run && keys && (keys.length === limit || covers(run, span)) ? keys : undefined
  }

  /** Divides `range` where the known keys end, or after `keysMax` of them. */
  knownStart(range: KeyRange, keysMax: number): KnownStart {
    const span = spanOf(range)
    const run = this.#runAt(span)
    if (run === undefined) return { keys: [], rest: range }
    const found = firstKeys(run, span, keysMax + 1)
    const [keys, next] = [found.slice(0, keysMax), found[keysMax]]
    if (span.reverse) {
      const lt = next === undefined ? (run.gte > span.gte ? run : span).gte : `${next}\0`
      return { keys, rest: { ...range, lt: keyOfText(lt) } }
    }
    const gte = next ?? (run.lt < span.lt ? run : span).lt
    return { keys, rest: { ...range, gte: keyOfText(gte) } }
  }

  /** The run in which a read of `span` begins. */
  #runAt({ gte, lt, reverse }: Span): Run | undefined {
    const origin = reverse ? lt : gte
    const run = this.#runs[indexOfFirst(this.#runs, (it) => it.lt >= origin)]
    return run !== undefined && run.gte <= origin ? run : undefined
  }

  /**
   * Call before reading `range`, and always call the returned function afterwards. To cache the
   * page, pass that function the page's keys and the bound of the next page.
   */
  beginFill(range: KeyRange): (keys?: readonly Uint8Array[], next?: Uint8Array) => void {
    const fill: Fill = { ...spanOf(range), changes: new Map(), isOutdated: false }
    this.#fills.add(fill)
    return (found, next) => {
      this.#fills.delete(fill)
      if (found === undefined || fill.isOutdated) return
      const keys = found.map(keyText)
      const bound = next && keyText(next)
      if (range.reverse) this.#add({ gte: bound ?? fill.gte, lt: fill.lt, keys: keys.reverse() })
      else this.#add({ gte: fill.gte, lt: bound ?? fill.lt, keys })
      for (const [key, kind] of fill.changes) this.#apply(key, kind)
    }
  }

  /** Call for every change of the group's rows. */
  onChange(rowKey: Uint8Array, value: { readonly length: number } | undefined): void {
    if (this.#fills.size === 0 && !this.#hasRunsOfKind(rowKey)) return
    const key = keyText(rowKey)
    const kind = value === undefined ? 'delete' : isCacheable(value) ? 'put' : 'largePut'
    for (const fill of this.#fills) {
      if (fill.isOutdated || key < fill.gte || key >= fill.lt) continue
      fill.isOutdated = fill.changes.set(key, kind).size > RUN_KEYS_MAX
    }
    this.#apply(key, kind)
  }

  clear(): void {
    this.#runs = []
    for (const fill of this.#fills) fill.isOutdated = true
  }

  /** Compares only the first byte. Unless keys are scanned, all runs are those of the sweepers. */
  #hasRunsOfKind(rowKey: Uint8Array): boolean {
    const first = String.fromCharCode(rowKey[0] as number)
    const run = this.#runs[indexOfFirst(this.#runs, ({ lt }) => lt > first)]
    return run !== undefined && run.gte.slice(0, 1) <= first
  }

  #apply(key: string, kind: ChangeKind): void {
    const index = indexOfFirst(this.#runs, ({ lt }) => lt > key)
    const run = this.#runs[index]
    if (run === undefined || run.gte > key) return
    const at = indexOfFirst(run.keys, (other) => other >= key)
    const isKnown = run.keys[at] === key
    if (kind === 'delete') run.keys.splice(at, isKnown ? 1 : 0)
    else if (kind === 'largePut' || run.keys.length >= RUN_KEYS_MAX) this.#runs.splice(index, 1)
    else if (!isKnown) {
      run.keys.splice(at, 0, key)
      this.#budget.charge(this, [key])
    }
  }

  #add(run: Run): void {
    if (run.gte >= run.lt) return
    const from = indexOfFirst(this.#runs, ({ lt }) => lt >= run.gte)
    const to = indexOfFirst(this.#runs, ({ gte }) => gte > run.lt)
    const touched = this.#runs.slice(from, to)
    const [first = run, last = run] = [touched[0], touched.at(-1)]
    const before = first.keys.slice(
      0,
      indexOfFirst(first.keys, (key) => key >= run.gte)
    )
    const after = last.keys.slice(indexOfFirst(last.keys, (key) => key >= run.lt))
    const merged = {
      gte: (first.gte < run.gte ? first : run).gte,
      lt: (last.lt > run.lt ? last : run).lt,
      keys: before.concat(run.keys, after)
    }
    this.#runs.splice(from, to - from, merged.keys.length > RUN_KEYS_MAX ? run : merged)
    this.#budget.charge(this, [run.gte, run.lt, ...run.keys])
  }
}

function spanOf({ gte, lt, reverse = false }: KeyRange): Span {
  return { gte: keyText(gte), lt: keyText(lt), reverse }
}

const covers = (run: Run, { gte, lt }: Span): boolean => run.gte <= gte && run.lt >= lt

function firstKeys({ keys }: Run, { gte, lt, reverse }: Span, limit: number): readonly string[] {
  const from = indexOfFirst(keys, (key) => key >= gte)
  const to = indexOfFirst(keys, (key) => key >= lt)
  if (reverse) return keys.slice(Math.max(from, to - limit), to).reverse()
  return keys.slice(from, Math.min(to, from + limit))
}
