import { expect, test } from 'vitest'
import { type Random, seededRandom } from '../../../../src/base/platform/random.ts'
import { scaled } from '../../../scale.ts'
import { checkBank } from '../../../support/checkers/bank/bank.ts'
import { explain, type Move } from '../../../support/checkers/bank/transfer-search.ts'
import { correctBank } from './generated.ts'
import { BAD_BANKS, GOOD_BANKS, parseBank } from './planted.ts'

const kindsOf = (text: string): string[] => {
  const { bank, history } = parseBank(text)
  return [...new Set(checkBank(history, bank).map(({ kind }) => kind))].sort()
}

test.each(BAD_BANKS)('reports $faults: $name', ({ history, faults }) => {
  expect(kindsOf(history)).toEqual(faults)
})

test.each(GOOD_BANKS)('allows: $name', ({ history }) => {
  expect(kindsOf(history)).toEqual([])
})

test('accepts generated correct histories', () => {
  const count = { ok: 0, failed: 0, unknown: 0 }
  for (let seed = 0; seed < scaled(500, 10_000); seed++) {
    const random = seededRandom(`bank-${seed}`)
    const { bank, history } = correctBank(random, {
      accounts: 2 + random.below(6),
      clients: 1 + random.below(8),
      operations: 5 + random.below(80),
      amountMax: 1 + random.below(8),
      isGuarded: random.below(2) === 0
    })
    expect(checkBank(history, bank), `seed ${seed}`).toEqual([])
    for (const { outcome } of history) count[outcome]++
  }
  expect(count.ok).toBeGreaterThan(scaled(5_000, 100_000))
  expect(Math.min(count.failed, count.unknown)).toBeGreaterThan(scaled(1_000, 20_000))
})

const ONE = { count: 1, amountMax: 3 }

test('the transfer search agrees with brute force', () => {
  const count = { explained: 0, unexplained: 0 }
  for (let seed = 0; seed < scaled(1_000, 3_000); seed++) {
    const random = seededRandom(`explain-${seed}`)
    const moves = drawMoves(random, 4, { count: random.below(9), amountMax: 3 })
    const appliedMoves = [
      ...moves.filter(() => random.below(2) === 0),
      ...drawMoves(random, 4, ONE)
    ]
    const missing = new Map(
      ['A0', 'A1', 'A2', 'A3'].map((name) => [name, changeOf(name, appliedMoves)])
    )
    const isPossible = choices(moves).some((some) =>
      [...missing].every(([name, by]) => changeOf(name, some) === by)
    )
    const expected = isPossible ? 'explained' : 'unexplained'
    expect(explain(missing, moves), `seed ${seed}`).toBe(expected)
    count[expected]++
  }
  expect(Math.min(count.explained, count.unexplained)).toBeGreaterThan(scaled(100, 500))
})

test('the transfer search returns undecided at its step limit', () => {
  const moves = Array.from({ length: 40 }, (_, i) => ({ from: 'A', to: 'B', amount: 1000 + 2 * i }))
  const missing = new Map([
    ['A', -20_001],
    ['B', 20_001]
  ])
  expect(explain(missing, moves, 1_000)).toBe('undecided')
})

test('the transfer search handles hundreds of unknown transfers', () => {
  for (const amountMax of [1, 5, 100]) {
    const random = seededRandom(`many-${amountMax}`)
    const moves = drawMoves(random, 8, { count: 600, amountMax })
    const appliedMoves = moves.filter(() => random.below(2) === 0)
    const names = Array.from({ length: 8 }, (_, i) => `A${i}`)
    const missing = new Map(names.map((name) => [name, changeOf(name, appliedMoves)]))
    expect(explain(missing, moves)).toBe('explained')
  }
})

function drawMoves(
  random: Random,
  accounts: number,
  { count, amountMax }: { readonly count: number; readonly amountMax: number }
): Move[] {
  return Array.from({ length: count }, () => {
    const from = random.below(accounts)
    const to = (from + 1 + random.below(accounts - 1)) % accounts
    return { from: `A${from}`, to: `A${to}`, amount: 1 + random.below(amountMax) }
  })
}

/** Returns all subsets of `moves`. */
function choices(moves: readonly Move[]): Move[][] {
  let appliedMoves: Move[][] = [[]]
  for (const move of moves)
    appliedMoves = [...appliedMoves, ...appliedMoves.map((some) => [...some, move])]
  return appliedMoves
}

function changeOf(account: string, appliedMoves: readonly Move[]): number {
  return appliedMoves.reduce(
    (sum, { from, to, amount }) =>
      sum + (to === account ? amount : 0) - (from === account ? amount : 0),
    0
  )
}
