import type { Outcome } from './register/linearizable.ts'

/** An increment of a counter that started absent. `by` must be positive, so results are unique. */
export interface Increment {
  readonly client: string
  readonly by: number
  readonly outcome: Outcome
}

/**
 * Checks that each increment was applied exactly once if acknowledged, at most once if unknown, and
 * never if it failed. `final` is the value after all operations. Unlike the linearizability check,
 * this check scales to histories of any length.
 */
export function checkCounter(increments: readonly Increment[], final: number): string[] {
  const violations: string[] = []
  const answered = new Map<number, Increment>()
  let least = 0
  let most = 0
  for (const increment of increments) {
    const { by, outcome, client } = increment
    if (by <= 0) throw new Error('a counter check needs positive amounts')
    if (outcome.type === 'failed') continue
    most += by
    if (outcome.type === 'unknown') continue
    least += by
    if (outcome.answer.type !== 'counted') {
      violations.push(`an increment of ${client} returned ${outcome.answer.type}`)
      continue
    }
    const { value } = outcome.answer
    const other = answered.get(value)
    if (other !== undefined)
      violations.push(`${client} and ${other.client} both counted to ${value}`)
    answered.set(value, increment)
    if (value > final)
      violations.push(`${client} counted to ${value}, but the final value is ${final}`)
    if (value < by) violations.push(`${client} added ${by} and counted to ${value}`)
  }
  if (final < least)
    violations.push(`lost increments: the final value is ${final}; the minimum is ${least}`)
  if (final > most)
    violations.push(`duplicate increments: the final value is ${final}; the maximum is ${most}`)
  return [...violations, ...overlaps(answered)]
}

/** An increment by n that returns v covers v - n + 1 … v. An overlap is a lost update. */
function overlaps(answered: ReadonlyMap<number, Increment>): string[] {
  const violations: string[] = []
  let last = 0
  for (const [value, { by, client }] of [...answered].sort(([a], [b]) => a - b)) {
    if (value - by < last)
      violations.push(`${client} added ${by} and got ${value}, which overlaps the result ${last}`)
    last = value
  }
  return violations
}
