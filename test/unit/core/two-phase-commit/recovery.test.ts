import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../../src/base/protocol/commands/command.ts'
import type { Work } from '../../../../src/base/protocol/commit/transaction.ts'
import type { GroupId } from '../../../../src/base/protocol/ids.ts'
import { encodeBody } from '../../../../src/core/state/log/log-entry.ts'
import { CHUNK } from '../../../../src/core/state/redis/chunks.ts'
import { loadSavedState, NO_ROWS } from '../../../../src/core/state/saved-state/meta.ts'
import { StateMachine } from '../../../../src/core/state/state-machine.ts'
import { Decisions, resolveAll } from '../../../../src/core/two-phase-commit/recovery.ts'
import { MapTable } from '../../../support/state/fixture.ts'

// Recovery from one disk resolves each transaction by any decision that one of its groups knows,
// even though the groups stopped at different moments.

const SESSION = 'a'.repeat(32)
const ANCHOR = 1
const TERM = 1

const put = (key: string): Work => {
  return { checks: [], writes: [{ type: 'put', key: utf8(key), value: utf8('new') }] }
}
const CREATE: Operation = { type: 'create', others: [2, 3], work: put('k1') }
const prepare = (group: GroupId): Operation => {
  return { type: 'prepare', anchor: ANCHOR, anchorKnownApplied: 0, work: put(`k${group}`) }
}
const COMMIT: Operation = { type: 'commit', term: TERM, votes: [] }
const ABORT: Operation = { type: 'abort', why: 'ended', knownApplied: 0 }
const resolve = (committed: boolean): Operation => ({ type: 'resolve', committed })

/** All tests use the same transaction id. */
function command(operation: Operation): Uint8Array {
  const numbers = { session: SESSION, seq: 1, ackedUpTo: 0, knownApplied: 0 }
  return encodeCommand({ ...numbers, operation })
}

const entry = (operation: Operation): Uint8Array => encodeBody(1_000, [command(operation)])

/** Builds groups that have applied the given operations. */
function disk(
  applied: Readonly<Record<GroupId, readonly Operation[]>>
): ReadonlyMap<GroupId, StateMachine> {
  const groups = new Map<GroupId, StateMachine>()
  for (const [number, operations] of Object.entries(applied)) {
    const group = Number(number)
    const saved = loadSavedState(undefined, NO_ROWS)
    const state = new StateMachine({ group, table: new MapTable() }, saved)
    for (const operation of operations) {
      state.apply(state.applied.index + 1, TERM, entry(operation))
    }
    groups.set(group, state)
  }
  return groups
}

/** Asserts that no intent is left and returns the groups that have the new value. */
function written(groups: ReadonlyMap<GroupId, StateMachine>): readonly GroupId[] {
  return [...groups].flatMap(([group, state]) => {
    expect(state.transactions.counts.parts).toBe(0)
    state.restart({ applied: { index: 100, term: 2 }, counter: 100, configuration: utf8('c') })
    const record = state.read(utf8(`k${group}`))
    return record !== undefined && utf8Text(record.value) === 'new' ? [group] : []
  })
}

const NOTHING = new Decisions()

test.each([
  ['its record says so', { 1: [CREATE, COMMIT], 2: [prepare(2)], 3: [prepare(3)] }],
  ['a participant committed', { 1: [CREATE], 2: [prepare(2)], 3: [prepare(3), resolve(true)] }]
])('a transaction commits everywhere if %s', (_, applied) => {
  const groups = disk(applied)
  expect(resolveAll(groups, NOTHING)).toEqual({ committed: 1, aborted: 0, incomplete: 0 })
  expect(written(groups)).toEqual([1, 2, 3])
})

test("one participant's commit decides for the others if the anchor is lost", () => {
  const groups = disk({ 2: [prepare(2)], 3: [prepare(3), resolve(true)] })
  expect(resolveAll(groups, NOTHING)).toEqual({ committed: 1, aborted: 0, incomplete: 1 })
  expect(written(groups)).toEqual([2, 3])
})

test.each([
  ['it is pending', { 1: [CREATE], 2: [prepare(2)], 3: [prepare(3)] }],
  ['its anchor is lost', { 2: [prepare(2)], 3: [prepare(3)] }],
  ['it was aborted', { 1: [CREATE, ABORT], 2: [prepare(2)], 3: [prepare(3)] }]
])('a transaction aborts everywhere if %s', (_, applied) => {
  const groups = disk(applied)
  expect(resolveAll(groups, NOTHING)).toEqual({ committed: 0, aborted: 1, incomplete: 0 })
  expect(written(groups)).toEqual([])
})

test('a transaction with a missing part is counted as incomplete', () => {
  const groups = disk({ 1: [CREATE, COMMIT], 2: [prepare(2)], 3: [] })
  expect(resolveAll(groups, NOTHING)).toEqual({ committed: 1, aborted: 0, incomplete: 1 })
  expect(written(groups)).toEqual([1, 2])
})

test('a log proves a decision that is no longer in any state', () => {
  const forget: Operation = { type: 'forget', transactions: [{ session: SESSION, seq: 1 }] }
  const groups = disk({ 1: [CREATE, COMMIT, forget], 2: [prepare(2)] })
  // The client's next command acknowledges the result.
  const next = {
    session: SESSION,
    seq: 2,
    ackedUpTo: 1,
    knownApplied: 0,
    operation: { type: 'tick' }
  } as const
  groups.get(1)?.apply(4, TERM, encodeBody(1_000, [encodeCommand(next)]))
  const decisions = new Decisions()
  for (const operation of [CREATE, COMMIT, forget]) decisions.add(ANCHOR, entry(operation), true)
  expect(resolveAll(groups, decisions)).toMatchObject({ committed: 1, aborted: 0 })
  expect(written(groups)).toEqual([1, 2])
})

test('a decision that contradicts another group is detected', () => {
  const groups = disk({ 1: [CREATE], 2: [prepare(2), resolve(false)], 3: [prepare(3)] })
  const [anchor] = groups.values()
  if (anchor === undefined) throw new Error('no anchor')
  expect(NOTHING.contradicts([command(COMMIT)], anchor, groups)).toBe(true)
  expect(NOTHING.contradicts([command(ABORT)], anchor, groups)).toBe(false)
  // An unapplied RESOLVE in a log is also enough.
  const alone = disk({ 1: [CREATE] })
  const decisions = new Decisions()
  decisions.add(ANCHOR, entry(resolve(false)), false)
  expect(decisions.contradicts([command(COMMIT)], alone.get(1) ?? anchor, alone)).toBe(true)
  expect(resolveAll(groups, NOTHING)).toEqual({ committed: 0, aborted: 1, incomplete: 0 })
  expect(written(groups)).toEqual([])
})

test("an uncommitted end of the anchor's log proves nothing", () => {
  const decisions = new Decisions()
  decisions.add(ANCHOR, entry(COMMIT), false)
  expect(decisions.isCommitted({ session: SESSION, seq: 1 })).toBe(undefined)
  decisions.add(ANCHOR, entry(ABORT), true)
  expect(decisions.isCommitted({ session: SESSION, seq: 1 })).toBe(undefined)
})

const votes = [{ group: 2, applied: 1, results: [] }]
const DECIDE: Operation = { type: 'decide', votes, work: put('k1') }

test('DECIDE in a log proves a commit only together with FORGET', () => {
  const id = { session: SESSION, seq: 1 }
  const forget: Operation = { type: 'forget', transactions: [id] }
  const proofOf = (...log: readonly Operation[]): boolean | undefined => {
    const decisions = new Decisions()
    for (const operation of log) decisions.add(ANCHOR, entry(operation), true)
    return decisions.isCommitted(id)
  }
  expect(proofOf(DECIDE)).toBeUndefined()
  expect(proofOf(DECIDE, forget)).toBe(true)
  expect(proofOf(CREATE, DECIDE, ABORT, forget)).toBeUndefined()
})

test.each([
  ['commits a prepared participant', [prepare(2)], [1, 2]],
  ['has no effect if a participant has aborted', [prepare(2), resolve(false)], []]
])('DECIDE at the end of a log %s', (_, participant, expected) => {
  const groups = disk({ 1: [], 2: participant })
  const anchor = groups.get(ANCHOR) as StateMachine
  NOTHING.abortBeforeDecide([command(DECIDE)], anchor, groups)
  anchor.apply(1, TERM, entry(DECIDE))
  resolveAll(groups, NOTHING)
  expect(written(groups)).toEqual(expected)
})

const NEXT_CHUNK: Operation = { type: 'apply-chunk' }
/** A write of two chunks, as the second command of its group. */
const STORE_CHUNKS: Operation = {
  type: 'store-chunks',
  index: 1,
  counter: 1,
  time: 0,
  chunks: ['a', 'b'].map((key) => CHUNK.encode({ writes: put(key).writes, pages: [] })),
  onlyDeletes: false,
  answers: []
}

test('a group with pending chunks gets its part of a committed transaction', () => {
  const groups = disk({ 1: [CREATE, COMMIT], 2: [prepare(2), STORE_CHUNKS], 3: [prepare(3)] })
  expect(groups.get(2)?.chunks.pending).toBeDefined()
  expect(resolveAll(groups, NOTHING)).toEqual({ committed: 1, aborted: 0, incomplete: 0 })
  expect(written(groups)).toEqual([1, 2, 3])
})

test.each([
  [true, [COMMIT, STORE_CHUNKS, NEXT_CHUNK, NEXT_CHUNK]],
  [true, [STORE_CHUNKS, COMMIT, NEXT_CHUNK, NEXT_CHUNK, COMMIT]],
  [undefined, [STORE_CHUNKS, COMMIT, NEXT_CHUNK, NEXT_CHUNK, ABORT]],
  [undefined, [COMMIT, NEXT_CHUNK]],
  [undefined, [ABORT, COMMIT]]
])('a COMMIT between chunks or after an ABORT proves nothing (%#)', (isCommitted, log) => {
  const decisions = new Decisions()
  for (const operation of log) decisions.add(ANCHOR, entry(operation), true)
  expect(decisions.isCommitted({ session: SESSION, seq: 1 })).toBe(isCommitted)
})

test('a COMMIT between chunks contradicts nothing', () => {
  const groups = disk({ 1: [CREATE], 2: [prepare(2), resolve(false)] })
  const anchor = groups.get(ANCHOR) as StateMachine
  const contradicts = (...operations: Operation[]): boolean =>
    NOTHING.contradicts(operations.map(command), anchor, groups)
  expect(contradicts(STORE_CHUNKS, COMMIT)).toBe(false)
  anchor.apply(2, TERM, entry(STORE_CHUNKS))
  expect(contradicts(NEXT_CHUNK, COMMIT)).toBe(false)
  expect(contradicts(NEXT_CHUNK, NEXT_CHUNK, COMMIT)).toBe(true)
})
