import { expect, test } from 'vitest'
import type { Vote } from '../../../../src/base/protocol/commands/result.ts'
import { Decisions, resolveAll } from '../../../../src/core/two-phase-commit/recovery.ts'
import { add, exists } from '../../../support/state/partition-fixture.ts'
import { chainId, member, part, RoundFixture } from '../state/round-fixture.ts'

// Recovery from logs that have stopped at different steps of a round. Its first chain increments
// `n` in the partitions 1 to 3. Its second one increments `m` in partition 2, and fails at DECIDE.

const prepareIn = (log: RoundFixture): readonly Vote[] => {
  const { group } = log.log
  const second = group === 2 ? [[member(2, [part(2, [add('m')])])]] : []
  return log.prepare(1, [member(1, [part(group, [add('n')])])], ...second)[0] as readonly Vote[]
}

function round() {
  const [anchor, two, three] = [1, 2, 3].map((group) => new RoundFixture(group)) as [
    RoundFixture,
    RoundFixture,
    RoundFixture
  ]
  const votes = [...prepareIn(two), ...prepareIn(three)]
  const failing = member(2, [part(1, [], [exists('absent', true)])], { votes: votes.slice(0, 1) })
  const decide = () => anchor.decide(1, [member(1, [part(1, [add('n')])], { votes })], [failing])
  return { anchor, two, three, decide }
}

function recover(...logs: readonly RoundFixture[]) {
  const decisions = new Decisions()
  for (const { log, entries } of logs)
    for (const entry of entries) decisions.add(log.group, entry, true)
  const counts = resolveAll(new Map(logs.map(({ log }) => [log.group, log.host])), decisions)
  expect(logs.flatMap(({ parts }) => parts)).toEqual(logs.map(() => 0))
  expect(logs.map((one) => one.text(one.log.group, 'm'))).toEqual(logs.map(() => undefined))
  return { ...counts, written: logs.filter((one) => one.text(one.log.group, 'n') === '1').length }
}

test('an undecided round aborts', () => {
  const { anchor, two, three } = round()
  expect(recover(anchor, two, three)).toEqual({
    committed: 0,
    aborted: 2,
    incomplete: 0,
    written: 0
  })
})

test.each(['record', 'FORGET'])('its %s proves which chains have committed', (proof) => {
  const { anchor, two, three, decide } = round()
  decide()
  three.resolve(1, [3, 1, true])
  if (proof === 'FORGET') {
    anchor.run(1, 1, { type: 'forget', transactions: [chainId(1)] })
    three.entries.length = 0
  }
  expect(recover(anchor, two, three)).toEqual({
    committed: 1,
    aborted: 1,
    incomplete: 0,
    written: 3
  })
})

test("one participant's RESOLVE decides for the others if the anchor is lost", () => {
  const { two, three } = round()
  three.resolve(1, [3, 1, true])
  expect(recover(two, three)).toEqual({ committed: 1, aborted: 1, incomplete: 1, written: 2 })
})

test('a chain whose PREPARE a participant lacks is counted as incomplete', () => {
  const { anchor, two, decide } = round()
  decide()
  expect(recover(anchor, two, new RoundFixture(3))).toMatchObject({ incomplete: 1, written: 2 })
})
