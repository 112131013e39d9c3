import { expect, test } from 'vitest'
import { IS_LONG } from '../scale.ts'
import { barrierModel, PARTIAL, RULES, UNFENCED } from './barrier.ts'
import { explore } from './explore.ts'

// Model-checks a restore behind write barriers, beside a transaction over several partitions.

test('a restore reverts all of a transaction or none, however its leases run out', () => {
  const { found, probes } = explore(barrierModel(RULES, IS_LONG ? 3 : 2))
  expect(Object.fromEntries(found)).toEqual({})
  expect([...probes.keys()].sort()).toEqual([
    'the restore fails',
    'the transaction follows the restore',
    'the transaction is reverted'
  ])
})

test.each(Object.keys(RULES))('the rule %s is needed', (rule) => {
  const expected = rule === 'fencesHolder' ? UNFENCED : PARTIAL
  const model = barrierModel({ ...RULES, [rule]: false }, 2)
  expect([...explore(model, { stopAt: expected }).found.keys()]).toContain(expected)
})
