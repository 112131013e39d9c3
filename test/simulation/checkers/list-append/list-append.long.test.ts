import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/platform/random.ts'
import { scaled } from '../../../scale.ts'
import { dependencies } from '../../../support/checkers/list-append/dependency-graph.ts'
import { checkListAppend } from '../../../support/checkers/list-append/list-append.ts'
import { Lists } from '../../../support/checkers/list-append/lists.ts'
import {
  parseTransactions,
  type Transaction
} from '../../../support/checkers/list-append/transactions.ts'
import { generateTransactions } from './generated.ts'
import { mutate } from './mutate.ts'
import { hasStrictOrder } from './order-search.ts'
import { BAD_TRANSACTIONS, GOOD_TRANSACTIONS } from './planted.ts'

const anomalyNames = (history: readonly Transaction[]): string[] =>
  checkListAppend(history)
    .map(({ kind, shape }) => (shape === undefined ? kind : `${kind}, ${shape}`))
    .sort()

test.each(BAD_TRANSACTIONS)('reports $found: $name', ({ history, found }) => {
  expect(anomalyNames(parseTransactions(history))).toEqual(found)
})

test.each(GOOD_TRANSACTIONS)('allows: $name', ({ history }) => {
  expect(checkListAppend(parseTransactions(history))).toEqual([])
})

test('accepts generated strictly serializable histories', () => {
  const count = { ok: 0, failed: 0, unknown: 0 }
  for (let seed = 0; seed < scaled(500, 10_000); seed++) {
    const random = seededRandom(`transactions-${seed}`)
    const history = generateTransactions(random, {
      clients: 1 + random.below(8),
      transactions: 5 + random.below(40),
      keys: 1 + random.below(6),
      stepsMax: 1 + random.below(6),
      unknownPercent: random.below(30),
      failedPercent: random.below(20),
      checked: 'all'
    })
    expect(checkListAppend(history), `seed ${seed}`).toEqual([])
    for (const { outcome } of history) count[outcome]++
  }
  expect(count.ok).toBeGreaterThan(scaled(5_000, 100_000))
  expect(Math.min(count.failed, count.unknown)).toBeGreaterThan(scaled(1_000, 20_000))
})

test('agrees with brute force on small histories', () => {
  const count = { good: 0, bad: 0 }
  const kinds = new Set<string>()
  for (let seed = 0; seed < 20_000; seed++) {
    const random = seededRandom(`few-${seed}`)
    let history = generateTransactions(random, {
      clients: 1 + random.below(4),
      transactions: 3 + random.below(4),
      keys: 1 + random.below(3),
      stepsMax: 1 + random.below(4),
      unknownPercent: random.below(40),
      failedPercent: random.below(20),
      checked: (['all', 'appended', 'nothing'] as const)[random.below(3)] ?? 'all'
    })
    for (let i = random.below(12); i > 0; i--) history = mutate(random, history)
    const isGood = hasStrictOrder(history)
    const found = anomalyNames(history)
    expect(found.length === 0, `seed ${seed}: ${found.join('; ')}`).toBe(isGood)
    for (const name of found) kinds.add(name)
    count[isGood ? 'good' : 'bad']++
  }
  expect(Math.min(count.good, count.bad)).toBeGreaterThan(5_000)
  // Random histories rarely contain these anomalies. The planted histories cover them.
  const rare = ['G2-item, long fork', 'G-single-realtime, causal reverse']
  for (const name of rare) kinds.add(name)
  const planted = BAD_TRANSACTIONS.flatMap(({ found }) => found)
  expect(planted.filter((name) => !kinds.has(name))).toEqual([])
})

// Each row lists the anomalies that a weaker validation allows, and those that it prevents.
test.each([
  ['appended', ['G2-item', 'G2-item, write skew'], ['G0', 'G-single, lost update']],
  ['nothing', ['G-single', 'G-single, lost update', 'G2-item, write skew'], ['G0', 'G1c']]
] as const)('detects a store whose read validation is "%s"', (checked, some, never) => {
  const kinds = new Set<string>()
  for (let seed = 0; seed < 500; seed++) {
    const random = seededRandom(`weak-${seed}`)
    const shape = { clients: 4, transactions: 20, keys: 4, stepsMax: 4, checked }
    const percents = { unknownPercent: 10, failedPercent: 10 }
    const history = generateTransactions(random, { ...shape, ...percents })
    for (const name of anomalyNames(history)) kinds.add(name)
  }
  expect(some.filter((name) => !kinds.has(name))).toEqual([])
  expect(never.filter((name) => kinds.has(name))).toEqual([])
})

test('finds one anomaly in a long history, with a graph of linear size', () => {
  const history = generateTransactions(seededRandom('long'), {
    clients: 50,
    transactions: scaled(4_000, 100_000),
    keys: scaled(400, 10_000),
    stepsMax: 5,
    unknownPercent: 5,
    failedPercent: 5,
    checked: 'all'
  })
  const { happened, byKey } = new Lists(history)
  const steps = history.reduce((sum, one) => sum + one.steps.length, 0)
  const graph = dependencies(history, happened, byKey.values())
  expect(graph.from.length).toBeLessThan(4 * steps)

  const middle = history[history.length / 2]?.called ?? 0
  const skew = parseTransactions('a 0-9 x[] y+1\n b 0-9 y[] x+2').map((one) => ({
    ...one,
    called: middle,
    returned: middle + 1
  }))
  expect(anomalyNames(history.toSpliced(history.length / 2, 0, ...skew))).toEqual([
    'G2-item, write skew'
  ])
})

test('reports the shortest cycle regardless of the order of the history', () => {
  const [a, b, c, d] = parseTransactions(
    'a 0-9 x+1 z+1 y+5\n b 0-9 x[1] z[] w+2\n c 0-9 w[2] y[]\n d 10-11 y[5]'
  ) as [Transaction, Transaction, Transaction, Transaction]
  for (const history of [
    [a, b, c, d],
    [a, c, b, d],
    [b, a, c, d],
    [b, c, a, d],
    [c, a, b, d],
    [c, b, a, d]
  ]) {
    const [anomaly, ...others] = checkListAppend(history)
    expect(others).toEqual([])
    expect(new Set(anomaly?.transactions)).toEqual(new Set([a, b]))
  }
})

test('a report names the transactions, keys and elements', () => {
  const history = parseTransactions('a 0-1 x+1\n b 2-3 y[] x+2 y+3\n c 4-9 x[]\n d 4-9 x[1 2]')
  expect(checkListAppend(history).map(({ message }) => message)).toEqual([
    [
      'G-single-realtime, stale read:',
      '  c [4, 9] read x without 1, which a [0, 1] appended',
      '  a [0, 1] returned before c [4, 9] was called'
    ].join('\n')
  ])
})

test('throws on an invalid history', () => {
  expect(() => checkListAppend(parseTransactions('a 0-1 x+1\n b 2-3 x+1'))).toThrow(/twice/)
  expect(() => checkListAppend(parseTransactions('a 0- x+1'))).toThrow(/invalid return time/)
  expect(() => parseTransactions('a 0-1 x+1 x(2)')).toThrow(/not the steps/)
  expect(() => parseTransactions('a x+1')).toThrow(/not a transaction/)
})
