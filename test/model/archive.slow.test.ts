import { expect, test } from 'vitest'
import { scaled } from '../scale.ts'
import { archiveModel, FORKED, LOST, RULES } from './archive.ts'
import { explore } from './explore.ts'

test('two writers and retention leave one chain, and lose no moment', () => {
  const { found, probes } = explore(archiveModel(RULES, scaled(3, 4)))
  expect(Object.fromEntries(found)).toEqual({})
  expect([...probes.keys()].sort()).toEqual([
    'a deleted name is used again',
    'a full backup is overtaken'
  ])
})

test.each(
  [
    ['createsExclusively', LOST, 3],
    ['recordsGaps', FORKED, 3],
    ['prunesAfterFull', LOST, 2],
    ['checksForLaterFull', FORKED, 4],
    ['ignoresFilesBeforeFull', FORKED, 4]
  ].slice(0, scaled(3, 5)) as [string, string, number][]
)('the rule %s is needed', (rule, stopAt, stamps) => {
  const model = archiveModel({ ...RULES, [rule]: false }, stamps)
  expect([...explore(model, { stopAt }).found.keys()]).toContain(stopAt)
})
