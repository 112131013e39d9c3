import { reasonOf } from '../../base/protocol/inspection/advice.ts'
import type { Advice } from '../../base/protocol/inspection/api.ts'
import { escapeControls } from '../table.ts'

type NameOf = (id: string) => string

/** The lines of `keymesh status` for warnings or delays. */
export function formatAdvice(label: string, all: readonly Advice[], name: NameOf): string[] {
  return all.flatMap((advice) => [
    `${label.padEnd(12)}${escapeControls(reasonOf(advice, name))}`,
    `hint        ${advice.remedy}`
  ])
}
