import { expect, test } from 'vitest'
import { type CoinEvent, checkCoin } from './coin.ts'

const look = (called: number, returned: number, ...moves: readonly number[]): CoinEvent => {
  return { type: 'look', client: 'a', called, returned, moves }
}
const move = (
  called: number,
  returned: number | undefined,
  moves: number,
  outcome: 'ok' | 'failed' | 'unknown' = 'ok'
): CoinEvent => ({ type: 'move', client: 'b', called, returned, moves, outcome })

test('accepts a correct history with concurrent operations', () => {
  expect(checkCoin([look(0, 0)])).toBeUndefined()
  const history = [
    look(0, 1),
    move(1, 5, 1),
    look(2, 6),
    look(3, 4, 1),
    move(5, 9, 2),
    move(5, 9, 2, 'failed'),
    move(10, undefined, 3, 'unknown'),
    look(12, 13, 2),
    look(20, 21, 3)
  ]
  expect(checkCoin(history)).toBeUndefined()
})

test.each<[string, string, readonly CoinEvent[]]>([
  ['two coins', 'several keys', [move(0, 1, 1), look(2, 3, 1, 2)]],
  ['a missing coin', 'after move 1', [move(0, 1, 1), look(2, 3), look(4, 5, 1)]],
  ['a stale read', 'after move 2', [move(0, 1, 1), move(2, 3, 2), look(4, 5, 1), look(6, 7, 2)]],
  [
    'a read older than an earlier read',
    'after move 1',
    [move(0, 9, 1), look(1, 2, 1), look(3, 4), look(10, 11, 1)]
  ],
  ['a duplicate move', 'same move', [move(0, 1, 1), move(0, 1, 1), look(2, 3, 1)]],
  [
    'a move based on a stale read',
    'after move 2',
    [move(0, 1, 1), move(2, undefined, 2, 'unknown'), look(4, 5, 2), move(6, 7, 2), look(8, 9, 2)]
  ],
  ['a lost move', 'were acknowledged', [move(2, 3, 1), look(3, 4)]],
  ['a failed move that took effect', 'were acknowledged', [move(0, 1, 1, 'failed'), look(2, 3, 1)]],
  ['a missing final read', 'does not end with a read', [move(0, 1, 1)]]
])('reports %s', (_, words, history) => {
  expect(checkCoin(history)).toContain(words)
})
