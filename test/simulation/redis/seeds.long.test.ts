import { expect, test } from 'vitest'
import { scaled, seeds } from '../../scale.ts'
import { checkHistory, type Recorded } from './history.ts'
import { MODELS, type ModelCall } from './model.ts'
import { runRedisSeed } from './seed.ts'

const SEEDS = seeds(scaled(2, 40))
const TIMEOUT_MS = SEEDS.length * 30_000

test('Redis commands are linearizable under random faults', { timeout: TIMEOUT_MS }, () => {
  let answered = 0
  for (const seed of SEEDS) {
    try {
      answered += runRedisSeed(seed)
    } catch (cause) {
      throw new Error(`repeat this failure with TEST_FIRST_SEED=${seed} TEST_SEEDS=1`, { cause })
    }
  }
  expect(answered).toBeGreaterThan(0)
})

test('the check of a history finds lost, repeated and stale effects', () => {
  const calls = MODELS.strings({ a: 'a', b: 'b', element: '', serial: 5, common: '' })
  const [get, , add] = calls as [ModelCall, ModelCall, ModelCall]
  const unknown: Recorded = { call: add, isSwapped: false, calledAt: 1 }
  const acknowledged = { ...unknown, returnedAt: 2, reply: 5 }
  const check = (write: Recorded, ...replies: (string | null)[]): string | undefined => {
    const reads = replies.map((reply, at) => ({
      call: get,
      isSwapped: false,
      calledAt: 3 + 2 * at,
      returnedAt: 4 + 2 * at,
      reply
    }))
    return checkHistory([write, ...reads])
  }
  for (const verdict of [
    check(acknowledged, '5'),
    check(unknown, null),
    check(unknown, null, '5')
  ]) {
    expect(verdict).toBeUndefined()
  }
  for (const verdict of [
    check(acknowledged, null),
    check(unknown, '10'),
    check(unknown, '5', null)
  ]) {
    expect(verdict).toMatch(/^no order/)
  }
})
