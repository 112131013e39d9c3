import { Tally } from '../base/platform/tally.ts'
import { formatCount } from './progress.ts'

const LISTED_PER_KIND_MAX = 1_000

/** Counts the problems that `files check` or `table check` finds. */
export class CheckReport<Problem extends { readonly kind: string; readonly isRepaired: boolean }> {
  found = 0
  repaired = 0
  /** The first problems of each kind. */
  readonly problems: Problem[] = []
  readonly #kinds = new Tally()

  add(problem: Problem): void {
    this.found++
    if (problem.isRepaired) this.repaired++
    this.#kinds.add(problem.kind, 1)
    if (this.#kinds.of(problem.kind) <= LISTED_PER_KIND_MAX) this.problems.push(problem)
  }

  /** `checked` is such as "3 files". */
  summary(checked: string, advice: readonly string[]): string {
    const { found, repaired, problems } = this
    return [
      `checked ${checked}: ${found === 0 ? 'no problems' : formatCount(found, 'problem')}`,
      ...(found > problems.length ? [`${found - problems.length} not listed`] : []),
      ...(repaired > 0 ? [`${repaired} repaired`] : []),
      ...advice
    ].join('; ')
  }
}
