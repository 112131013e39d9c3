import { beforeEach, expect, test } from 'vitest'
import { utf8 } from '../../../../src/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../../src/protocol/command.ts'
import type { DataOperation } from '../../../../src/protocol/key-operation.ts'
import type { KeyResult, Result } from '../../../../src/protocol/result.ts'
import type { Check } from '../../../../src/protocol/transaction.ts'
import { TransactionInvariants } from '../../../../src/simulation/invariants/transactions.ts'
import { encodeBody } from '../../../../src/state/log-entry.ts'
import type { ApplyResult } from '../../../../src/state/state-machine.ts'

// Goal: each rule of the commit protocol that is broken is seen at the step that breaks it. Method:
// the steps of two groups are told to the oracle one by one, as replicas would run them: a good
// course is left alone, and one with a single wrong step is accused there.

const SESSION = '00'.repeat(16)
const [ANCHOR, OTHER] = [3, 7] as const
const ID = { session: SESSION, seq: 9 }
const ABORT = { type: 'abort', why: 'ended', knownApplied: 0 } as const
const COMMIT = { type: 'commit', term: 1, votes: [] } as const
const ABORTED: Result = { type: 'ended', committed: false }
const FORGET = { type: 'forget', transactions: [ID] } as const

let invariants: TransactionInvariants
let isKept: boolean
let counters: Map<number, number>
let sequence: number
/** Numbers that each command draws besides its own. */
let draws: number

beforeEach(() => {
  invariants = new TransactionInvariants()
  isKept = true
  counters = new Map()
  sequence = 100
  draws = 0
})

/** One entry of `group` with one command, which is answered with `result` of its number. */
function run(
  group: number,
  operation: Operation,
  result: Result | ((number: number) => Result),
  seq: number = ID.seq
): void {
  const number = (counters.get(group) ?? 0) + 1
  counters.set(group, number + draws)
  const command = encodeCommand({ session: SESSION, seq, ackedUpTo: 0, knownApplied: 0, operation })
  const entry = { index: number, term: 1, kind: 'command', data: encodeBody(0, [command]) } as const
  const actual = typeof result === 'function' ? result(number) : result
  const kept: ApplyResult = { type: 'result', result: actual }
  const lookup = (): ApplyResult | undefined => (isKept ? kept : undefined)
  const state = { counter: number + draws, lookup: lookup as never }
  invariants.onExecuted({ group, state }, entry, { answers: [kept], isIntact: true })
}

const put = (key: string): DataOperation => ({ type: 'put', key: utf8(key), value: utf8('v') })
const absent = (key: string): Check => ({ type: 'exists', key: utf8(key), exists: false })
const written = (revision: number): KeyResult => ({ type: 'written', revision })
const plainPut = (group: number, key: string): void =>
  run(group, put(key), (number) => written(number), ++sequence)

function prepared(group: number, writes: number): (number: number) => Result {
  return (number) => {
    const results = Array.from({ length: writes }, () => written(number))
    return { type: 'prepared', vote: { group, applied: number, results } }
  }
}

const create = (checks: readonly Check[] = []): void => {
  const operation = {
    type: 'create',
    others: [OTHER],
    work: { checks, writes: [put('a')] }
  } as const
  run(ANCHOR, operation, prepared(ANCHOR, 1))
}
const prepare = (checks: readonly Check[] = [], key = 'b', seq = ID.seq): void => {
  const work = { checks, writes: [put(key)] }
  const operation = { type: 'prepare', anchor: ANCHOR, anchorKnownApplied: 0, work } as const
  run(OTHER, operation, prepared(OTHER, 1), seq)
}
const commit = (): void => run(ANCHOR, COMMIT, { type: 'transacted', votes: [] })
const resolve = (committed: boolean): void =>
  run(OTHER, { type: 'resolve', committed }, { type: 'ended', committed })
const forget = (): void => run(ANCHOR, FORGET, { type: 'done' })

test('a transaction that is committed, resolved and forgotten', () => {
  create([absent('c')])
  prepare()
  prepare()
  const startedAt = invariants.beginRead()
  invariants.checkRead([['a', 0]], startedAt)
  commit()
  resolve(true)
  resolve(true)
  forget()
  plainPut(OTHER, 'b')
  invariants.onOutcome(ID, 'committed')
  invariants.checkRead(
    [
      ['a', 1],
      ['b', 5]
    ],
    startedAt
  )
})

test('one that is aborted, and a copy of its CREATE that comes late', () => {
  create()
  run(ANCHOR, ABORT, ABORTED)
  resolve(false)
  run(
    ANCHOR,
    { type: 'create', others: [OTHER], work: { checks: [], writes: [put('a')] } },
    ABORTED
  )
  invariants.onOutcome(ID, 'aborted')
})

test('COMMIT without a part', () => {
  create()
  expect(commit).toThrow(/is committed without its part in group 7/)
})

test('COMMIT behind ABORT, and ABORT behind COMMIT', () => {
  create()
  prepare()
  run(ANCHOR, ABORT, ABORTED)
  expect(commit).toThrow(/is said to be committed by its anchor, and it is aborted/)
  invariants = new TransactionInvariants()
  counters.clear()
  create()
  prepare()
  commit()
  expect(() => run(ANCHOR, ABORT, ABORTED)).toThrow(/is said to be aborted by its anchor/)
})

test('a caller who is told something else', () => {
  create()
  prepare()
  expect(() => invariants.onOutcome(ID, 'committed')).toThrow(
    /told that it is committed, and it is undecided/
  )
  invariants.onOutcome(ID, 'aborted')
  expect(commit).toThrow(/is said to be committed by its anchor, and it is aborted/)
})

test('CREATE behind a tombstone, and behind `gone`', () => {
  run(ANCHOR, ABORT, ABORTED)
  expect(() => create()).toThrow(/is created, and was aborted/)
  invariants = new TransactionInvariants()
  counters.clear()
  run(ANCHOR, ABORT, { type: 'gone' })
  expect(() => create()).toThrow(/is created, and its anchor had said that it is gone/)
})

test('PREPARE behind RESOLVE, and behind a refusal', () => {
  run(ANCHOR, ABORT, ABORTED)
  resolve(false)
  expect(() => prepare()).toThrow(/is prepared in group 7, and was over there/)
  invariants = new TransactionInvariants()
  counters.clear()
  const work = { checks: [], writes: [put('b')] }
  const operation = { type: 'prepare', anchor: ANCHOR, anchorKnownApplied: 0, work } as const
  run(OTHER, operation, { type: 'aborted', why: 'moved' })
  expect(() => prepare()).toThrow(/is prepared in group 7, and was over there/)
})

test('a decision that nobody can find again', () => {
  prepare()
  isKept = false
  expect(() => run(ANCHOR, ABORT, ABORTED)).toThrow(/is aborted, and group 3 does not remember/)
  expect(() => resolve(false)).toThrow(/is aborted, and group 7 does not remember/)
  // Without a part there may be no room for it, and so for a copy of PREPARE neither.
  expect(() => resolve(false)).not.toThrow()
})

test('RESOLVE of what is not decided, or decided otherwise', () => {
  create()
  prepare()
  expect(() => resolve(false)).toThrow(/resolved in group 7 as aborted, and it is undecided/)
  expect(() => resolve(true)).toThrow(/resolved in group 7 as committed, and it is undecided/)
  commit()
  expect(() => resolve(false)).toThrow(/resolved in group 7 as aborted, and it is committed/)
})

test('FORGET before RESOLVE', () => {
  create()
  prepare()
  commit()
  expect(forget).toThrow(/is forgotten, and is not resolved in group 7/)
})

test('a key that is taken from who holds it', () => {
  create([absent('c')])
  prepare([absent('d')])
  plainPut(ANCHOR, 'd')
  expect(() => plainPut(ANCHOR, 'a')).toThrow(/takes a, of which transaction .* holds some/)
  expect(() => plainPut(ANCHOR, 'c')).toThrow(/takes c/)
  expect(() => prepare([absent('b')], 'x', 10)).toThrow(/takes x, b/)
  expect(() => prepare([], 'd', 11)).toThrow(/takes d/)
  prepare([absent('d')], 'y', 12)
})

test('COMMIT on what does not hold', () => {
  plainPut(ANCHOR, 'c')
  create([absent('c')])
  prepare()
  expect(commit).toThrow(/what it relies on does not hold: c has 1/)
})

test('a read of what is not committed, and of what was over', () => {
  create()
  prepare()
  expect(() => invariants.checkRead([['a', 1]], invariants.beginRead())).toThrow(
    /which nobody has committed/
  )
  commit()
  invariants.checkRead([['a', 1]], invariants.beginRead())
  expect(() => invariants.checkRead([['b', 0]], invariants.beginRead())).toThrow(
    /nothing under b, which was over/
  )
})

test('commands that draw several numbers, and copies of them', () => {
  draws = 2
  plainPut(ANCHOR, 'a')
  const startedAt = invariants.beginRead()
  run(ANCHOR, put('a'), written(1), sequence)
  invariants.checkRead([['a', 1]], startedAt)
  plainPut(ANCHOR, 'a')
  invariants.checkRead([['a', 7]], invariants.beginRead())
})

test('a replica with another state than it should have is not believed', () => {
  const state = { counter: 1, lookup: () => undefined }
  const data = encodeBody(0, [])
  const entry = { index: 1, term: 1, kind: 'command', data } as const
  invariants.onExecuted({ group: ANCHOR, state }, entry, { answers: [], isIntact: false })
  counters.set(ANCHOR, 1)
  isKept = false
  run(ANCHOR, ABORT, ABORTED)
})
