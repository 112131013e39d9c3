import { test } from 'vitest'
import type { TypeWithRows } from '../faults/entry-rows.ts'
import { CASES, checkLoss } from './lost-rows.ts'

const OPTIONS = (['apply', 'replay'] as const).flatMap((moment) =>
  [false, true].flatMap((isInFiles) =>
    [false, true].map((hasHistory) => ({ moment, isInFiles, hasHistory }))
  )
)

for (const [type, cases] of Object.entries(CASES)) {
  for (const [i, one] of cases.entries()) {
    test.each(OPTIONS)(
      `${type} (case ${i + 1}) ends no node: $moment, files $isInFiles, history $hasHistory`,
      (options) => checkLoss(type, type as TypeWithRows, one, options)
    )
  }
}
