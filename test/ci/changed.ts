import type { Part } from '../long-parts.ts'
import { fileSteps, type Step, selects } from '../steps.ts'
import { isTouched } from './schedule.ts'

/**
 * The tests whose subject is among `changes`. A slow file has the subject of the parts that include
 * it. One that is in no part, such as a check of the code rules, concerns every change.
 */
export function changedSteps(
  all: readonly Part[],
  changes: readonly string[]
): { readonly steps: readonly Step[]; readonly parts: readonly Part[] } {
  const parts = all.filter((part) => isTouched(part, changes))
  const isChosen = (file: string): boolean =>
    parts.some((part) => selects(part, file)) || !all.some((part) => selects(part, file))
  return { steps: changes.length === 0 ? [] : fileSteps(['slow'], isChosen), parts }
}
