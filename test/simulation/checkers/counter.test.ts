import { expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { scaled } from '../../scale.ts'
import { checkCounter, type Increment } from '../../support/checkers/counter.ts'

const counted = (value: number, by = 1): Increment => ({
  client: `to-${value}`,
  by,
  outcome: { type: 'ok', answer: { type: 'counted', value, revision: value } }
})
const unknown = (by = 1): Increment => ({ client: 'u', by, outcome: { type: 'unknown' } })
const failed = (by = 1): Increment => ({ client: 'f', by, outcome: { type: 'failed' } })

const BAD: readonly (readonly [string, readonly Increment[], number])[] = [
  ['an acknowledged increment is lost', [counted(1), counted(2)], 1],
  ['an increment is applied twice', [counted(1)], 2],
  ['an unknown increment is applied twice', [counted(1), unknown()], 3],
  ['a failed increment is applied', [counted(1), failed()], 2],
  ['two increments return the same value', [counted(1), counted(1), unknown()], 2],
  ['two increments overlap', [counted(3, 3), counted(5, 3)], 6],
  ['a result exceeds the final value', [counted(1), counted(3), unknown(), unknown()], 2],
  ['a result is less than the amount added', [counted(2, 3), unknown(9)], 5],
  ['the counter changes without an increment', [], 1],
  [
    'a result has the wrong type',
    [{ client: 'a', by: 1, outcome: { type: 'ok', answer: { type: 'absent' } } }],
    1
  ]
]

test.each(BAD)('finds: %s', (_name, increments, final) => {
  expect(checkCounter(increments, final).length).toBeGreaterThan(0)
})

test('accepts generated correct histories', () => {
  for (let seed = 0; seed < scaled(500, 10_000); seed++) {
    const random = seededRandom(`counter-${seed}`)
    const increments: Increment[] = []
    let value = 0
    for (let i = 0; i < 30; i++) {
      const by = random.below(4) + 1
      const status = random.below(10)
      if (status === 0) increments.push(failed(by))
      else if (status < 3) {
        if (random.below(2) === 0) value += by
        increments.push(unknown(by))
      } else {
        value += by
        increments.push(counted(value, by))
      }
    }
    expect(checkCounter(increments, value), `seed ${seed}`).toEqual([])
  }
})

test('throws on an amount that is not positive', () => {
  expect(() => checkCounter([unknown(0)], 0)).toThrow()
})
