import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import {
  isMajority,
  majority,
  majorityIndex,
  voteOutcome
} from '../../../../src/core/raft/quorum.ts'

// Compares the quorum functions with naive counting, for odd and even group sizes.

const matches = fc.array(fc.nat({ max: 8 }), { minLength: 1, maxLength: 9 })

test('a majority is more than half', () => {
  for (let voters = 1; voters <= 9; voters++) {
    expect(majority(voters) * 2).toBeGreaterThan(voters)
    expect((majority(voters) - 1) * 2).toBeLessThanOrEqual(voters)
  }
})

test('majorityIndex is the highest index that more than half have reached', async () => {
  await fc.assert(
    fc.property(matches, (list) => {
      let expected = 0
      for (let index = 0; index <= 8; index++) {
        if (list.filter((match) => match >= index).length * 2 > list.length) expected = index
      }
      expect(majorityIndex([...list])).toBe(expected)
    })
  )
})

test('a vote is won by more than half, lost once that is out of reach', async () => {
  const answers = fc.array(fc.constantFrom(true, false, undefined), { minLength: 1, maxLength: 9 })
  await fc.assert(
    fc.property(answers, (list) => {
      const voters = list.map((_, i) => i + 1)
      const votes = new Map<number, boolean>([[99, true]])
      for (const [i, answer] of list.entries()) if (answer !== undefined) votes.set(i + 1, answer)
      const granted = list.filter((answer) => answer === true).length
      const open = list.filter((answer) => answer === undefined).length
      const outcome = voteOutcome([voters], votes)
      expect(outcome === 'won').toBe(granted * 2 > list.length)
      expect(outcome === 'lost').toBe((granted + open) * 2 <= list.length)
      expect(isMajority(voters, (voter) => votes.get(voter) === true)).toBe(outcome === 'won')
    })
  )
})

test('a joint vote is won by both halves and lost by either', () => {
  const outcome = (granted: readonly number[], rejected: readonly number[]) => {
    const votes = new Map([...granted, ...rejected].map((id) => [id, granted.includes(id)]))
    return voteOutcome(
      [
        [1, 2, 3],
        [1, 4, 5]
      ],
      votes
    )
  }
  expect(outcome([1, 2, 3], [])).toBe('pending')
  expect(outcome([1, 4, 5], [])).toBe('pending')
  expect(outcome([1, 2, 4], [3, 5])).toBe('won')
  expect(outcome([1, 2, 3], [4, 5])).toBe('lost')
  expect(outcome([1, 4, 5], [2, 3])).toBe('lost')
})
