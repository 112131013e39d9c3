import { expect, test } from 'vitest'
import { explore } from './explore.ts'
import { DEPENDENCY, RULES, type Rule, stampsModel } from './stamps.ts'

// Model-checks that a moment is whole and final, whatever the clocks do.

const LAYOUTS = ['merged', 'released', 'shared', 'split']

test.each(['reads', 'writes'] as const)('moments are whole if a participant %s', (participant) => {
  const { found, probes } = explore(stampsModel({ participant }))
  expect(Object.fromEntries(found)).toEqual({})
  expect([...probes.keys()].sort()).toEqual(
    ['a committed part', 'chunks'].flatMap((what) => LAYOUTS.map((one) => `${what} while ${one}`))
  )
})

test.each(Object.keys(RULES) as Rule[])('the rule %s is needed', (without) => {
  const stopAt = RULES[without]
  const model = stampsModel({ participant: 'writes', without })
  expect([...explore(model, { stopAt }).found.keys()]).toContain(stopAt)
})

test.each(['votesCarryStamps', 'resolveRaisesLog'] as const)(
  'a participant that only reads needs the rule %s too',
  (without) => {
    const model = stampsModel({ participant: 'reads', without })
    expect([...explore(model, { stopAt: DEPENDENCY }).found.keys()]).toContain(DEPENDENCY)
  }
)
