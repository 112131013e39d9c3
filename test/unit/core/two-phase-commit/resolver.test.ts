import { expect, test } from 'vitest'
import type { AnchoredTransaction } from '../../../../src/base/protocol/commit/transaction.ts'
import type { CommandOutcome } from '../../../../src/core/two-phase-commit/steps.ts'
import { Harness, SESSION, transfer } from './harness.ts'

// A query returns an outcome read after the call, and only the anchor's decision resolves a part.

const REF: AnchoredTransaction = { session: SESSION, seq: 1, anchor: 1, knownApplied: 0 }
const pending: CommandOutcome = { type: 'result', result: { type: 'pending' }, applied: 1 }
const committed: CommandOutcome = {
  type: 'result',
  result: { type: 'ended', committed: true },
  applied: 2
}

test('callers share the next query and never join one in flight', () => {
  const harness = new Harness()
  const outcomes: string[] = []
  const record = (name: string) => (one: CommandOutcome) => {
    outcomes.push(`${name} ${one.type === 'result' ? one.result.type : one.type}`)
  }
  harness.resolver.queryOutcome(REF, record('a'))
  harness.resolver.queryOutcome(REF, record('b'))
  harness.resolver.queryOutcome(REF, record('c'))
  harness.resolver.queryOutcome({ ...REF, seq: 2 }, record('other'))
  expect(harness.queries.map(({ ref }) => ref.seq)).toEqual([1, 2])
  harness.queries[0]?.onOutcome(pending)
  expect(outcomes).toEqual(['a pending'])
  harness.resolver.queryOutcome(REF, record('d'))
  expect(harness.queries.map(({ ref }) => ref.seq)).toEqual([1, 2, 1])
  harness.queries[2]?.onOutcome(committed)
  expect(outcomes).toEqual(['a pending', 'b ended', 'c ended'])
  harness.queries[3]?.onOutcome({ type: 'unknown' })
  harness.queries[1]?.onOutcome(committed)
  expect(outcomes.slice(3)).toEqual(['d unknown', 'other ended'])
  expect(harness.queries.length).toBe(4)
})

test('a call from a callback starts a new query', () => {
  const harness = new Harness()
  const outcomes: CommandOutcome[] = []
  harness.resolver.queryOutcome(REF, (one) => {
    outcomes.push(one)
    harness.resolver.queryOutcome(REF, (two) => outcomes.push(two))
  })
  harness.queries[0]?.onOutcome(pending)
  expect(outcomes).toEqual([pending])
  harness.queries[1]?.onOutcome(committed)
  expect(outcomes).toEqual([pending, committed])
})

/** Leaves parts in groups 2 and 3 without a coordinator. */
function orphaned(): { harness: Harness; ref: AnchoredTransaction } {
  const harness = new Harness()
  harness.begin(transfer(1, [1, 2, 3]))
  for (const group of [2, 3]) harness.take('prepare-round', group).deliver()
  harness.changeLeader()
  harness.sent = []
  const [{ ref } = expect.unreachable()] = harness.group(2).transactions.parts()
  return { harness, ref }
}

test('an orphaned part is aborted at its anchor first', () => {
  const { harness, ref } = orphaned()
  harness.resolver.push(ref, 2)
  harness.resolver.push(ref, 2)
  expect(harness.inFlight).toEqual(['abort@1'])
  expect(harness.group(2).transactions.counts.parts).toBe(1)
  harness.deliverAll()
  expect(harness.group(2).transactions.counts.parts).toBe(0)
  expect(harness.value(2)).toBeUndefined()
  expect(harness.resolver.pushed).toBe(1)
})

test.each(['lose', 'refuse'] as const)('a push that fails (%s) can be tried again', (how) => {
  const { harness, ref } = orphaned()
  harness.resolver.push(ref, 2)
  harness.take('abort')[how]()
  expect(harness.inFlight).toEqual([])
  harness.resolver.push(ref, 2)
  harness.take('abort').deliver()
  harness.take('resolve')[how]()
  expect(harness.group(2).transactions.counts.parts).toBe(1)
  harness.resolver.push(ref, 2)
  harness.deliverAll()
  expect(harness.group(2).transactions.counts.parts).toBe(0)
})

test('pushing a committed transaction commits the part', () => {
  const harness = new Harness()
  harness.begin(transfer(1, [1, 2]))
  for (const type of ['prepare-round', 'decide-round'] as const) harness.take(type).deliver()
  harness.sent = []
  harness.pushParts()
  harness.deliverAll()
  expect(harness.value(2)).toBe('1')
})
