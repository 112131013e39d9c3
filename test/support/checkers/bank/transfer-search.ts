export interface Move {
  readonly from: string
  readonly to: string
  /** Always positive. */
  readonly amount: number
}

/** The search gives up after this many choices. */
const STEPS_MAX = 1_000_000

/** A set of identical moves. Only the number of applied moves matters. */
interface Kind extends Move {
  count: number
}

/**
 * Decides whether a subset of `moves` changes the accounts by exactly `missing`. Backtracks account
 * by account and memoizes dead ends. It first tries the choice that leaves the most slack, because
 * many small moves can compensate for almost any such choice.
 */
export function explain(
  missing: ReadonlyMap<string, number>,
  moves: readonly Move[],
  stepsMax = STEPS_MAX
): 'explained' | 'unexplained' | 'undecided' {
  const search = new Search(missing, moves, stepsMax)
  if (search.run()) return 'explained'
  return search.gaveUp ? 'undecided' : 'unexplained'
}

/** The most that the remaining moves can add to and subtract from an account. */
interface Range {
  readonly gain: number
  readonly loss: number
}

const NOTHING: Range = { gain: 0, loss: 0 }

class Search {
  gaveUp = false
  readonly #kinds: readonly Kind[]
  readonly #missing: Map<string, number>
  /** `#rest[i]` holds the ranges for the kinds from index i on. */
  readonly #rest: readonly ReadonlyMap<string, Range>[]
  readonly #deadEnds = new Set<string>()
  #stepsLeft: number

  constructor(missing: ReadonlyMap<string, number>, moves: readonly Move[], stepsMax: number) {
    this.#missing = new Map(missing)
    this.#stepsLeft = stepsMax
    this.#kinds = inOrder(moves)
    this.#rest = restOf(this.#kinds)
  }

  run(): boolean {
    const isInReach = [...this.#missing].every(([name, by]) => this.#deviation(name, by, 0) <= 1)
    return isInReach && this.#isExplainedFrom(0)
  }

  /** Whether the kinds from `index` on can account for the missing amounts. */
  #isExplainedFrom(index: number): boolean {
    const kind = this.#kinds[index]
    if (kind === undefined) return [...this.#missing.values()].every((by) => by === 0)
    const state = `${index} ${[...this.#missing.values()].join()}`
    if (this.#deadEnds.has(state)) return false
    for (const count of this.#choices(kind, index + 1)) {
      if (this.#stepsLeft-- <= 0) {
        this.gaveUp = true
        return false
      }
      this.#take(kind, count)
      if (this.#isExplainedFrom(index + 1)) return true
      this.#take(kind, -count)
    }
    if (!this.gaveUp) this.#deadEnds.add(state)
    return false
  }

  #take({ from, to, amount }: Move, count: number): void {
    this.#missing.set(from, this.#at(from) + count * amount)
    this.#missing.set(to, this.#at(to) - count * amount)
  }

  /** Returns the counts of this kind that keep the target reachable from `next`, best first. */
  #choices({ from, to, amount, count }: Kind, next: number): number[] {
    const choices: { readonly count: number; readonly deviation: number }[] = []
    for (let used = 0; used <= count; used++) {
      const sides = [
        this.#deviation(from, this.#at(from) + used * amount, next),
        this.#deviation(to, this.#at(to) - used * amount, next)
      ]
      const deviation = Math.max(...sides)
      if (deviation <= 1) choices.push({ count: used, deviation })
    }
    return choices.sort((a, b) => a.deviation - b.deviation).map((choice) => choice.count)
  }

  /** The relative distance of `missing` from the middle of the range. Above 1 is unreachable. */
  #deviation(account: string, missing: number, next: number): number {
    const { gain, loss } = this.#rest[next]?.get(account) ?? NOTHING
    if (gain + loss === 0) return missing === 0 ? 0 : Number.POSITIVE_INFINITY
    return Math.abs(missing - (gain - loss) / 2) / ((gain + loss) / 2)
  }

  #at(account: string): number {
    return this.#missing.get(account) ?? 0
  }
}

/** Groups identical moves. Accounts with few moves come first, then large amounts. */
function inOrder(moves: readonly Move[]): Kind[] {
  const kinds = new Map<string, Kind>()
  const degrees = new Map<string, number>()
  for (const { from, to, amount } of moves) {
    const id = JSON.stringify([from, to, amount])
    const kind = kinds.get(id) ?? { from, to, amount, count: 0 }
    kind.count++
    kinds.set(id, kind)
    for (const account of [from, to]) degrees.set(account, (degrees.get(account) ?? 0) + 1)
  }
  const accounts = [...degrees].sort(([, a], [, b]) => a - b).map(([account]) => account)
  const ranks = new Map(accounts.map((account, rank) => [account, rank]))
  const rankOf = ({ from, to }: Move): number =>
    Math.min(ranks.get(from) as number, ranks.get(to) as number)
  return [...kinds.values()].sort((a, b) => rankOf(a) - rankOf(b) || b.amount - a.amount)
}

function restOf(kinds: readonly Kind[]): ReadonlyMap<string, Range>[] {
  let rest = new Map<string, Range>()
  const rests = [rest]
  for (const { from, to, amount, count } of kinds.toReversed()) {
    const { gain, loss } = rest.get(from) ?? NOTHING
    const payee = rest.get(to) ?? NOTHING
    rest = new Map(rest)
    rest.set(from, { gain, loss: loss + amount * count })
    rest.set(to, { gain: payee.gain + amount * count, loss: payee.loss })
    rests.push(rest)
  }
  return rests.reverse()
}
