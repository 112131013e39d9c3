import { digits } from './figures.ts'
import { terminalTable } from './report.ts'

/** A measured value and its target. */
export interface Verdict {
  readonly what: string
  readonly value: number
  readonly unit: string
  readonly target: number
  /** Whether the target is an upper or a lower bound. */
  readonly bound: 'at-most' | 'at-least'
}

export function isMet({ value, target, bound }: Verdict): boolean {
  return bound === 'at-most' ? value <= target : value >= target
}

export function atMost(what: string, value: number, target: number, unit: string): Verdict {
  return { what, value, unit, target, bound: 'at-most' }
}

export function atLeast(what: string, value: number, target: number, unit: string): Verdict {
  return { what, value, unit, target, bound: 'at-least' }
}

export function verdictTable(verdicts: readonly Verdict[]): string {
  const table = terminalTable(['figure', 'measured', 'target', 'met'])
  table.push(...verdicts.map(verdictRow))
  return table.toString()
}

/** Table cells: description, value, target, and whether the target is met. */
export function verdictRow(verdict: Verdict): string[] {
  const { what, value, unit, target, bound } = verdict
  const shown = value === 0 ? '0' : digits(value)
  const sign = bound === 'at-most' ? '<=' : '>='
  return [what, `${shown} ${unit}`, `${sign} ${target} ${unit}`, isMet(verdict) ? 'yes' : 'NO']
}
