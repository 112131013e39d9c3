import { beforeEach, expect, test } from 'vitest'
import { barrierOfSeal } from '../../../../../src/base/protocol/backup/seal.ts'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../../../src/base/protocol/commands/command.ts'
import type { Result } from '../../../../../src/base/protocol/commands/result.ts'
import type { DataOperation } from '../../../../../src/base/protocol/keys/operation.ts'
import { encodeBody } from '../../../../../src/core/state/log/log-entry.ts'
import { ExactlyOnceInvariants } from '../../../../support/simulation/invariants/exactly-once.ts'

// Goal: a counter is still checked after a standby's copier has written it. Method: report the
// commands of one partition, and let its state hold a right or a wrong sum.

const GROUP = 1
const key = utf8('count')
const VOTE = { group: GROUP, applied: 0, results: [] }
const COMMITTED: Result = { type: 'transacted', votes: [VOTE] }
const PREPARED: Result = { type: 'prepared', vote: VOTE }
const COPIER = { session: '11'.repeat(16), seq: 1, barrier: barrierOfSeal(1) }
const { barrier: _, ...RESOLVER } = COPIER

let invariants: ExactlyOnceInvariants
let index: number
let stored: number

beforeEach(() => {
  invariants = new ExactlyOnceInvariants()
  index = 0
  stored = 0
})

function run(id: typeof RESOLVER, operation: Operation, result: Result): void {
  const command = encodeCommand({ ...id, ackedUpTo: 0, knownApplied: 0, operation })
  const data = encodeBody(0, [command])
  const entry = { index: ++index, term: 1, kind: 'command', data } as const
  const state = { applied: entry, read: () => ({ value: utf8(String(stored)) }) } as never
  const answers = [{ type: 'result', result }] as const
  invariants.onExecuted({ replica: { group: GROUP, id: 1, state }, entry, answers }, true)
}

/** Adds 1 to the counter, after which the replica has `value`. */
const incrementTo = (value: number) => (): void => {
  stored = value
  const result = { type: 'counted', value, revision: index + 1 } as const
  run({ session: '22'.repeat(16), seq: index + 1 }, { type: 'increment', key, by: 1 }, result)
}

function copied(value: number, expiresAt?: number): DataOperation {
  const paged = { expiresAt, pageSet: undefined, pages: [] }
  return { type: 'put', key, value: utf8(String(value)), paged, copied: { rank: 0, revision: 0 } }
}

const workOf = (write: DataOperation) => ({ checks: [], writes: [write] })

function prepare(write: DataOperation): void {
  run(COPIER, { type: 'prepare', anchor: 2, anchorKnownApplied: 0, work: workOf(write) }, PREPARED)
}

const resolve = (committed: boolean): void =>
  run(RESOLVER, { type: 'resolve', committed }, { type: 'ended', committed })

const transact = (write: DataOperation, result: Result): void => {
  const parts = [{ group: GROUP, knownApplied: 0, ...workOf(write) }]
  run(COPIER, { type: 'transact', parts }, result)
}

const seal = (epoch: number): void =>
  run({ session: '33'.repeat(16), seq: index + 1 }, { type: 'seal', epoch }, { type: 'done' })

/** Each reports `write` as committed, after which the replica has `value`. */
const COPIES = {
  transact(write: DataOperation, value: number): void {
    stored = value
    transact(write, COMMITTED)
  },
  decide(write: DataOperation, value: number): void {
    stored = value
    run(COPIER, { type: 'decide', votes: [], work: workOf(write) }, COMMITTED)
  },
  commit(write: DataOperation, value: number): void {
    run(COPIER, { type: 'create', others: [2], work: workOf(write) }, PREPARED)
    stored = value
    run(RESOLVER, { type: 'commit', term: 1, votes: [] }, COMMITTED)
  },
  resolve(write: DataOperation, value: number): void {
    prepare(write)
    stored = value
    resolve(true)
  }
}

test.each(Object.entries(COPIES))('a counter continues from a value that %s copies', (_, copy) => {
  incrementTo(1)()
  copy(copied(40), 40)
  incrementTo(41)()
  // A duplicate takes no effect.
  copy(copied(40), 41)
  incrementTo(42)()
  expect(incrementTo(44)).toThrow(/count = 44 at index \d+, but the increments add up to 43/)
})

test('a counter that the copier deletes begins at 0', () => {
  incrementTo(1)()
  COPIES.transact({ type: 'delete', key }, 0)
  expect(incrementTo(2)).toThrow(/add up to 1/)
})

test('an aborted copy leaves the counter as it was', () => {
  incrementTo(1)()
  prepare(copied(40))
  resolve(false)
  expect(incrementTo(41)).toThrow(/add up to 2/)
})

test('a copied counter with a TTL may expire', () => {
  COPIES.transact(copied(40, 5), 40)
  expect(incrementTo(1)).not.toThrow()
})

test.each(Object.entries(COPIES))(
  'detects a copy that %s reports but does not store',
  (_, copy) => {
    expect(() => copy(copied(40), 0)).toThrow(/count = 0 at index \d+, but .* add up to 40/)
  }
)

test('detects a copy that is stored although it is reported as aborted', () => {
  incrementTo(1)()
  stored = 40
  expect(() => transact(copied(40), { type: 'aborted', why: 'moved' })).toThrow(/add up to 1/)
})

test.each(Object.entries(COPIES))('detects a copy that %s commits after a promotion', (_, copy) => {
  seal(1)
  seal(2)
  incrementTo(1)()
  expect(() => copy(copied(40), 40)).toThrow(/accepted after its seal has ended/)
})

test('a copy that was prepared before a promotion may be repeated and resolved after it', () => {
  seal(1)
  prepare(copied(40))
  seal(2)
  COPIES.resolve(copied(40), 40)
  expect(incrementTo(42)).toThrow(/add up to 41/)
})
