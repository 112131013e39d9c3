import { expect, test } from 'vitest'
import { longParts } from '../long-parts.ts'
import { fileSteps, type Step, selects } from '../steps.ts'
import { suiteOf, testFiles } from '../test-files.ts'
import { changedSteps } from './changed.ts'

const PARTS = longParts()
const filesOf = (steps: readonly Step[]): string[] =>
  steps.flatMap((step) => testFiles(...(step.lengths ?? [])).filter((file) => selects(step, file)))

test('the short and the slow steps run each of their files once', () => {
  const steps = [...fileSteps(['short']), ...fileSteps(['slow'])]
  expect(filesOf(steps).sort()).toEqual(testFiles('short', 'slow'))
})

test('every long file is in a part', () => {
  const isInPart = (file: string): boolean => PARTS.some((part) => selects(part, file))
  expect(testFiles('long').filter((file) => !isInPart(file))).toEqual([])
})

test('a change selects the parts about it, and their slow files', () => {
  const { steps, parts } = changedSteps(PARTS, ['docs/README.md'])
  expect(parts.map(({ name }) => name)).toEqual(['docs'])
  const isExpected = (file: string): boolean =>
    file.startsWith('test/processes/docs/') || ['tidy', 'ci'].includes(suiteOf(file))
  expect(filesOf(steps).sort()).toEqual(testFiles('slow').filter(isExpected))
  expect(filesOf(steps)).toContain('test/processes/docs/examples.slow.test.ts')
})

test('no change selects nothing', () => {
  expect(changedSteps(PARTS, [])).toEqual({ steps: [], parts: [] })
})
