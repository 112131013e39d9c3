import { beforeEach, expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../../../src/base/protocol/commands/command.ts'
import type { KeyResult, Result } from '../../../../../src/base/protocol/commands/result.ts'
import type { Check } from '../../../../../src/base/protocol/commit/transaction.ts'
import type { DataOperation } from '../../../../../src/base/protocol/keys/operation.ts'
import { prefixOfSection } from '../../../../../src/base/protocol/redis/databases.ts'
import { encodeBody } from '../../../../../src/core/state/log/log-entry.ts'
import { CHUNK, splitIntoChunks } from '../../../../../src/core/state/redis/chunks.ts'
import type { ApplyResult } from '../../../../../src/core/state/state-machine.ts'
import { TransactionInvariants } from '../../../../support/simulation/invariants/transactions.ts'

// Goal: each violation of the commit protocol is detected at the step that causes it. Method:
// report the steps of two groups one by one, with at most one wrong step.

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
let time: number
/** Extra revisions that each command consumes. */
let draws: number
/** The fencing tokens of the grants that are held. */
let tokens: number[]

const locks = { entries: () => tokens.map((token) => ['', { token }]) } as never

beforeEach(() => {
  invariants = new TransactionInvariants()
  isKept = true
  counters = new Map()
  sequence = 100
  time = 0
  draws = 0
  tokens = []
})

/** Reports an entry with one command. A `result` function receives the command's revision. */
function run(
  group: number,
  operation: Operation,
  result: Result | ((number: number) => Result),
  seq: number = ID.seq
): void {
  const number = (counters.get(group) ?? 0) + 1
  counters.set(group, number + draws)
  const command = encodeCommand({ session: SESSION, seq, ackedUpTo: 0, knownApplied: 0, operation })
  const entry = {
    index: number,
    term: 1,
    kind: 'command',
    data: encodeBody(time, [command])
  } as const
  const actual = typeof result === 'function' ? result(number) : result
  const kept: ApplyResult = { type: 'result', result: actual }
  const lookup = (): ApplyResult | undefined => (isKept ? kept : undefined)
  const state = {
    locks,
    time,
    group,
    applied: entry,
    counter: number + draws,
    transactions: undefined as never,
    lookup: lookup as never
  }
  invariants.onExecuted(group, entry, { touched: [state], results: [kept], isIntact: true })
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

test('accepts a transaction that is committed, resolved and forgotten', () => {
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

test('accepts a late duplicate CREATE of an aborted transaction', () => {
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

test('detects COMMIT without a part', () => {
  create()
  expect(commit).toThrow(/is committed without its part in group 7/)
})

test('detects COMMIT after ABORT and ABORT after COMMIT', () => {
  create()
  prepare()
  run(ANCHOR, ABORT, ABORTED)
  expect(commit).toThrow(/reported by its anchor as committed, but is aborted/)
  invariants = new TransactionInvariants()
  counters.clear()
  create()
  prepare()
  commit()
  expect(() => run(ANCHOR, ABORT, ABORTED)).toThrow(/reported by its anchor as aborted/)
})

test('detects a wrong outcome returned to the caller', () => {
  create()
  prepare()
  expect(() => invariants.onOutcome(ID, 'committed')).toThrow(
    /reported to its caller as committed, but is undecided/
  )
  invariants.onOutcome(ID, 'aborted')
  expect(commit).toThrow(/reported by its anchor as committed, but is aborted/)
})

test('detects CREATE after a tombstone or after `gone`', () => {
  run(ANCHOR, ABORT, ABORTED)
  expect(() => create()).toThrow(/was created after it was aborted/)
  invariants = new TransactionInvariants()
  counters.clear()
  run(ANCHOR, ABORT, { type: 'gone' })
  expect(() => create()).toThrow(/was created after its anchor reported it as gone/)
})

test('detects PREPARE after RESOLVE or after a rejection', () => {
  run(ANCHOR, ABORT, ABORTED)
  resolve(false)
  expect(() => prepare()).toThrow(/was prepared in group 7 after it finished there/)
  invariants = new TransactionInvariants()
  counters.clear()
  const work = { checks: [], writes: [put('b')] }
  const operation = { type: 'prepare', anchor: ANCHOR, anchorKnownApplied: 0, work } as const
  run(OTHER, operation, { type: 'aborted', why: 'moved' })
  expect(() => prepare()).toThrow(/was prepared in group 7 after it finished there/)
})

test('detects an outcome that is not stored', () => {
  prepare()
  isKept = false
  expect(() => run(ANCHOR, ABORT, ABORTED)).toThrow(/is aborted, but group 3 did not store/)
  expect(() => resolve(false)).toThrow(/is aborted, but group 7 did not store/)
  // A group without a part may lack space for the outcome; then it rejects a late PREPARE too.
  expect(() => resolve(false)).not.toThrow()
})

test('detects RESOLVE without a matching decision', () => {
  create()
  prepare()
  expect(() => resolve(false)).toThrow(/resolved in group 7 as aborted, but is undecided/)
  expect(() => resolve(true)).toThrow(/resolved in group 7 as committed, but is undecided/)
  commit()
  expect(() => resolve(false)).toThrow(/resolved in group 7 as aborted, but is committed/)
})

test('detects FORGET before RESOLVE', () => {
  create()
  prepare()
  commit()
  expect(forget).toThrow(/was forgotten before it was resolved in group 7/)
})

test('detects an access that conflicts with a prepared transaction', () => {
  create([absent('c')])
  prepare([absent('d')])
  plainPut(ANCHOR, 'd')
  expect(() => plainPut(ANCHOR, 'a')).toThrow(/accesses a in conflict with transaction/)
  expect(() => plainPut(ANCHOR, 'c')).toThrow(/accesses c/)
  expect(() => prepare([absent('b')], 'x', 10)).toThrow(/accesses x, b/)
  expect(() => prepare([], 'd', 11)).toThrow(/accesses d/)
  prepare([absent('d')], 'y', 12)
})

test('detects COMMIT with a failed condition', () => {
  plainPut(ANCHOR, 'c')
  create([absent('c')])
  prepare()
  expect(commit).toThrow(/a condition fails: c has revision 1/)
})

test('detects dirty and stale reads', () => {
  create()
  prepare()
  expect(() => invariants.checkRead([['a', 1]], invariants.beginRead())).toThrow(
    /that was never committed/
  )
  commit()
  invariants.checkRead([['a', 1]], invariants.beginRead())
  expect(() => invariants.checkRead([['b', 0]], invariants.beginRead())).toThrow(
    /of b was stale: it returned nothing/
  )
})

test('accepts commands that consume several revisions, and their duplicates', () => {
  draws = 2
  plainPut(ANCHOR, 'a')
  const startedAt = invariants.beginRead()
  run(ANCHOR, put('a'), written(1), sequence)
  invariants.checkRead([['a', 1]], startedAt)
  plainPut(ANCHOR, 'a')
  invariants.checkRead([['a', 7]], invariants.beginRead())
})

test('ignores the results of a corrupted replica', () => {
  const state = {
    locks,
    time,
    group: ANCHOR,
    applied: { index: 1, term: 1 },
    counter: 1,
    transactions: undefined as never,
    lookup: () => undefined
  }
  const data = encodeBody(0, [])
  const entry = { index: 1, term: 1, kind: 'command', data } as const
  invariants.onExecuted(ANCHOR, entry, { touched: [state], results: [], isIntact: false })
  counters.set(ANCHOR, 1)
  isKept = false
  run(ANCHOR, ABORT, ABORTED)
})

const read = (key: string, revision: number) => (): void =>
  invariants.checkRead([[key, revision]], invariants.beginRead())

test('a leased key must be present while its grant is held, and absent afterwards', () => {
  tokens = [5]
  create([{ type: 'lock', key: utf8('a'), token: 5, isInternal: false, leasedKey: utf8('a') }])
  prepare()
  commit()
  expect(read('a', 1)).not.toThrow()
  expect(read('a', 0)).toThrow('was stale')
  tokens = []
  plainPut(ANCHOR, 'other')
  expect(read('a', 0)).not.toThrow()
  expect(read('a', 1)).toThrow('was stale')
})

test('a flush removes what a prepared transaction writes, and the key is still checked', () => {
  const key = `${utf8Text(prefixOfSection(0))}k`
  create()
  prepare([], key)
  run(OTHER, { type: 'flush-sections', sections: [0] }, { type: 'done' }, ++sequence)
  commit()
  resolve(true)
  expect(read(key, 0)).not.toThrow()
  expect(read(key, 1)).toThrow('never committed')
  plainPut(OTHER, key)
  expect(read(key, 0)).toThrow('was stale')
})

const putWithTtl = (key: string, ttlMs: number): void =>
  run(OTHER, { type: 'put', key: utf8(key), value: utf8('v'), ttlMs }, written, ++sequence)

function advanceTo(now: number): void {
  time = now
  plainPut(OTHER, 'other')
}

test('a key must be present until its TTL ends, and absent from then on', () => {
  time = 5
  putWithTtl('k', 100)
  advanceTo(104)
  expect(read('k', 1)).not.toThrow()
  expect(read('k', 0)).toThrow('was stale')
  advanceTo(105)
  expect(read('k', 0)).not.toThrow()
  expect(read('k', 1)).toThrow('was stale')
})

test('a key that once had a TTL is checked like any other', () => {
  putWithTtl('k', 100)
  plainPut(OTHER, 'k')
  advanceTo(100)
  expect(read('k', 2)).not.toThrow()
  for (const revision of [0, 1]) expect(read('k', revision)).toThrow('was stale')
})

test('detects a commit whose condition sees an expired key', () => {
  putWithTtl('k', 100)
  time = 100
  create()
  prepare([{ type: 'revision', key: utf8('k'), revision: 1 }])
  expect(commit).toThrow('a condition fails: k has revision 0')
})

test('a key that a transaction holds expires when the transaction is resolved', () => {
  putWithTtl('k', 100)
  create()
  prepare([{ type: 'revision', key: utf8('k'), revision: 1 }])
  advanceTo(100)
  expect(read('k', 0)).toThrow('was stale')
  commit()
  resolve(true)
  expect(read('k', 1)).toThrow('was stale')
})

test('a read under a pessimistic lock may miss a later expiry, but no write', () => {
  const readHeld = (holder: number) =>
    invariants.checkHeldRead(['k', 1], invariants.beginRead(), holder)
  putWithTtl('k', 100)
  invariants.onLockRequest(1)
  advanceTo(100)
  invariants.onLockRequest(2)
  readHeld(1)
  expect(() => readHeld(2)).toThrow('was stale')
  plainPut(OTHER, 'k')
  expect(() => readHeld(1)).toThrow('was stale')
})

test('detects a transaction that may block requests for over 20 s', () => {
  const resolver = { pushAfterMs: 20_000, push: () => {}, queryStatus: () => {} }
  const checked = invariants.wrapResolver(resolver)
  expect(checked.pushAfterMs).toBe(20_000)
  resolver.pushAfterMs++
  expect(() => checked.pushAfterMs).toThrow(/may block requests for 20001 ms/)
})

test.each([
  [1, 2],
  [2, 1]
])('detects a new transaction with the revisions %i and %i, of which one is old', (...numbers) => {
  plainPut(ANCHOR, 'other')
  const parts = [{ group: ANCHOR, knownApplied: 0, checks: [], writes: [put('a'), put('b')] }]
  const votes = [{ group: ANCHOR, applied: 2, results: numbers.map(written) }]
  expect(() => run(ANCHOR, { type: 'transact', parts }, { type: 'transacted', votes })).toThrow(
    /reused a revision/
  )
})

const BATCH = { type: 'store-batch', index: 0, counter: 0, reads: [], answers: [] } as const
const LATER = { laterRevisions: [{ key: utf8('a'), revision: 4 }] }

/** Each gives the key `a` revision 4, with commands that take the revisions 2 to 5 or more. */
const REDIS_WRITES = {
  batch(): void {
    const result = { ...written(2), ...LATER }
    run(ANCHOR, { ...BATCH, writes: [put('a')], revisions: [0] }, result, ++sequence)
  },
  chunk(): void {
    const chunks = splitIntoChunks([put('a')], () => 0, 1).map(CHUNK.encode)
    const basis = { index: 1, counter: 1, time, onlyDeletes: false, answers: [] }
    draws = 0
    run(ANCHOR, { type: 'store-chunks', ...basis, chunks }, written, ++sequence)
    draws = 2
    run(ANCHOR, { type: 'apply-chunk' }, { type: 'done', ...LATER }, ++sequence)
  }
}

test.each(['batch', 'chunk'] as const)(
  'a write over an expired key has only the revision that its %s reports',
  (kind) => {
    run(ANCHOR, { type: 'put', key: utf8('a'), value: utf8('v'), ttlMs: 1 }, written, ++sequence)
    time = 1
    draws = 3
    REDIS_WRITES[kind]()
    const overwrite = (old: number) => (): void =>
      run(ANCHOR, { ...BATCH, writes: [put('a')], revisions: [old] }, written, ++sequence)
    for (const wrong of [3, 5, 2, 1]) expect(overwrite(wrong)).toThrow(/a has revision 4/)
    expect(read('a', 4)).not.toThrow()
    expect(overwrite(4)).not.toThrow()
  }
)
