import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { TRANSACTION_OPERATIONS_MAX } from '../../../src/base/protocol/limits.ts'
import { KeyStates } from '../../../src/layers/backup/undo/key-states.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { HOUR_MS } from '../../support/backup/snapshot-fixture.ts'
import { undoWindow, windowOf } from './undo-fixture.ts'

// Goal: an undo handles the largest transactions, and says so where it meets a limit.

const OPTIONS = { seed: 1, nodes: 1, partitions: 4, logs: 2, history: HOUR_MS, timeout: 60_000 }
const namesOf = (prefix: string, length: number) => Array.from({ length }, (_, i) => prefix + i)

test('1,024 counters return at once, and too large a revert is listed', async () => {
  await simulate(OPTIONS, async ({ clients: [kv] }) => {
    const counters = namesOf('counter/', TRANSACTION_OPERATIONS_MAX)
    const large = namesOf('large/', 9)
    await kv.batch(counters.map((increment) => ({ increment, by: 5 })))
    for (const key of large) await kv.put(key, 'x'.repeat(1_000_000))
    const window = await windowOf(kv, async () => {
      for (const keys of [counters, large]) await kv.batch(keys.map((key) => ({ delete: key })))
    })
    const outcomes = (await undoWindow(kv, window)).map((line) => /: (\w+)/.exec(line)?.[1])
    expect(outcomes).toEqual(['reverted', 'too_large'])
    expect(new Set(await kv.getMany(counters))).toEqual(new Set([5]))
    expect(await kv.count({ prefix: 'large/' })).toBe(0)
  })
})

test('the table of keys grows up to its limit', () => {
  const keys = namesOf('key', 5_000).map(utf8)
  const states = new KeyStates(keys.length)
  const stateOf = (i: number) => ({
    revision: i,
    digest: i,
    writes: i,
    reverted: i,
    isBlocked: i % 2 === 0
  })
  for (const [i, key] of keys.entries()) states.set(key, stateOf(i))
  expect(keys.map((key) => states.get(key))).toEqual(keys.map((_, i) => stateOf(i)))
  expect(states.get(utf8('other'))).toBeUndefined()
  expect(() => states.set(utf8('other'), stateOf(0))).toThrow(/more than 5000 keys/)
})
