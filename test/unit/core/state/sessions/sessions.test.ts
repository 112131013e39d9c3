import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { encodeCommand } from '../../../../../src/base/protocol/commands/command.ts'
import { leaderCommand } from '../../../../../src/core/replication/replies.ts'
import { encodeBody } from '../../../../../src/core/state/log/log-entry.ts'
import { loadSavedState, NO_ROWS } from '../../../../../src/core/state/saved-state/meta.ts'
import {
  CLOSED_MS_MIN,
  type SessionLimits,
  Sessions
} from '../../../../../src/core/state/sessions/sessions.ts'
import { type ApplyResult, StateMachine } from '../../../../../src/core/state/state-machine.ts'
import { MapTable } from '../../../../support/state/fixture.ts'

const LIMITS: SessionLimits = {
  sessionsMax: 2,
  sessionResultsMax: 3,
  sessionKeysMax: 1_000,
  resultsMax: 5,
  indexWindow: 10,
  unusedMsMin: 100
}

const id = (name: string): string => name.repeat(32)
const [A, B, C] = [id('a'), id('b'), id('c')] as const

class Group {
  readonly table = new MapTable()
  machine: StateMachine
  time = 1_000

  constructor(limits = LIMITS) {
    const options = { group: 1, table: this.table, limits }
    this.machine = new StateMachine(options, loadSavedState(undefined, NO_ROWS))
  }

  /** Applies an entry with one increment command. */
  send(
    session: string,
    seq: number,
    more: { acked?: number; knownApplied?: number; closes?: boolean } = {}
  ): ApplyResult {
    const { acked = 0, knownApplied = this.machine.applied.index } = more
    const increment = { type: 'increment', key: utf8('n'), by: 1 } as const
    const operation = more.closes ? ({ type: 'close-session' } as const) : increment
    const command = encodeCommand({ session, seq, ackedUpTo: acked, knownApplied, operation })
    const index = this.machine.applied.index + 1
    return this.machine.apply(index, 1, encodeBody(this.time, [command]))[0] as ApplyResult
  }

  skip(entries: number): void {
    for (let i = 0; i < entries; i++) this.machine.skip(this.machine.applied.index + 1, 1)
  }

  restart(backwards = false, limits = LIMITS): void {
    this.machine.prepareFlush()
    const options = { group: 1, table: this.table, limits }
    this.machine = new StateMachine(options, this.table.saved(backwards))
  }

  get value(): string {
    return new TextDecoder().decode(this.machine.read(utf8('n'))?.value)
  }
}

const counted = (value: number, revision: number) => ({
  type: 'result',
  result: { type: 'counted', value, revision }
})
const rejected = (code: string, applied: number) => ({ type: 'rejected', code, applied })

test('a duplicate gets the first result, also after a restart', () => {
  const fixture = new Group()
  expect(fixture.machine.lookup(A, 1)).toBeUndefined()
  expect(fixture.send(A, 1, { knownApplied: 0 })).toEqual(counted(1, 1))
  expect(fixture.send(A, 2, { knownApplied: 0 })).toEqual(counted(2, 2))
  expect(fixture.send(A, 1, { knownApplied: 0 })).toEqual(counted(1, 1))
  fixture.restart()
  expect(fixture.send(A, 1, { knownApplied: 0 })).toEqual(counted(1, 1))
  expect(fixture.machine.lookup(A, 2)).toEqual(counted(2, 2))
  expect(fixture.value).toBe('2')
  expect(fixture.machine.counter).toBe(4)
})

test('commands of one session may come in any order', () => {
  const fixture = new Group()
  expect(fixture.send(A, 3)).toEqual(counted(1, 1))
  expect(fixture.send(A, 1)).toEqual(counted(2, 2))
  expect(fixture.send(A, 2)).toEqual(counted(3, 3))
})

test('an acknowledged command is rejected as stale', () => {
  const fixture = new Group()
  fixture.send(A, 1)
  fixture.send(A, 2)
  fixture.send(A, 4, { acked: 2 })
  expect(fixture.send(A, 1)).toEqual(rejected('stale_request', 4))
  expect(fixture.machine.lookup(A, 2)).toEqual(rejected('stale_request', 4))
  expect(fixture.machine.lookup(A, 3)).toBeUndefined()
  expect(fixture.send(B, 5, { acked: 5 })).toEqual(rejected('stale_request', 5))
  expect(fixture.value).toBe('3')
})

test('an acknowledgement far ahead frees all earlier results', () => {
  const fixture = new Group()
  fixture.send(A, 1)
  fixture.send(A, 2)
  fixture.send(A, 2 ** 50 + 1, { acked: 2 ** 50 })
  expect(fixture.send(A, 2 ** 50 + 2, { acked: 2 ** 50 })).toEqual(counted(4, 4))
  expect(fixture.send(A, 2 ** 50 + 3, { acked: 2 ** 50 })).toEqual(counted(5, 5))
  expect(fixture.send(A, 2 ** 50 + 4, { acked: 2 ** 50 })).toEqual(rejected('overloaded', 6))
})

test('a session opens only if knownApplied is within the window', () => {
  const fixture = new Group()
  fixture.skip(10)
  expect(fixture.send(A, 1, { knownApplied: 0 })).toEqual(rejected('session_expired', 11))
  expect(fixture.send(A, 1, { knownApplied: 2 })).toEqual(counted(1, 2))
  expect(fixture.send(B, 1, { knownApplied: 14 })).toEqual(rejected('session_expired', 13))
  expect(fixture.machine.sessions.count).toBe(1)
})

test('an open session accepts a knownApplied outside the window', () => {
  const fixture = new Group()
  fixture.send(A, 1, { knownApplied: 0 })
  fixture.skip(100)
  expect(fixture.send(A, 2, { knownApplied: 1 })).toEqual(counted(2, 2))
})

test('a session expires after enough idle entries and idle time', () => {
  const fixture = new Group({ ...LIMITS, sessionsMax: 3 })
  fixture.send(A, 1)
  fixture.send(B, 1)
  fixture.skip(8)
  fixture.time += 101
  expect(fixture.send(C, 1)).toEqual(counted(3, 3))
  expect(fixture.machine.lookup(A, 1)).toEqual(counted(1, 1))
  expect(fixture.send(C, 2)).toEqual(counted(4, 4))
  expect(fixture.machine.lookup(A, 1)).toBeUndefined()
  expect(fixture.machine.lookup(B, 1)).toEqual(counted(2, 2))
  fixture.skip(20)
  fixture.time += 100
  expect(fixture.send(A, 2)).toEqual(counted(5, 5))
  expect(fixture.machine.lookup(B, 1)).toBeUndefined()
  expect(fixture.machine.lookup(C, 1)).toEqual(counted(3, 3))
})

test('the eviction order survives a restart, in any row order', () => {
  for (const backwards of [false, true]) {
    const fixture = new Group()
    fixture.send(A, 1)
    fixture.skip(2)
    fixture.send(B, 1)
    fixture.restart(backwards)
    fixture.skip(7)
    fixture.time += 101
    expect(fixture.send(C, 1)).toEqual(counted(3, 3))
    expect(fixture.machine.lookup(A, 1)).toBeUndefined()
    expect(fixture.machine.lookup(B, 1)).toEqual(counted(2, 2))
  }
})

test('idle time alone or idle entries alone do not expire a session', () => {
  const fixture = new Group({ ...LIMITS, sessionsMax: 3 })
  fixture.send(A, 1)
  fixture.time += 1_000_000
  fixture.send(B, 1)
  expect(fixture.machine.lookup(A, 1)).toEqual(counted(1, 1))
  const slow = new Group()
  slow.send(A, 1)
  slow.send(B, 1)
  slow.skip(1_000)
  expect(slow.send(C, 1)).toEqual(rejected('overloaded', 1_003))
})

test('a full table evicts an idle session regardless of the index window', () => {
  const fixture = new Group()
  fixture.send(A, 1)
  fixture.send(B, 1)
  fixture.time += 100
  expect(fixture.send(C, 1)).toEqual(rejected('overloaded', 3))
  expect(fixture.machine.sessions.activeCount(fixture.machine.time)).toBe(2)
  fixture.time += 1
  expect(fixture.send(C, 1)).toEqual(counted(3, 4))
  expect(fixture.machine.sessions.activeCount(fixture.machine.time)).toBe(0)
  expect(fixture.machine.lookup(A, 1)).toBeUndefined()
  expect(fixture.machine.lookup(B, 1)).toEqual(counted(2, 2))
  expect(fixture.machine.sessions.count).toBe(2)
})

test('a duplicate never runs after its session was evicted for space', () => {
  const fixture = new Group()
  fixture.send(A, 1, { knownApplied: 0 })
  fixture.send(B, 1)
  fixture.time += 101
  expect(fixture.send(C, 1)).toEqual(counted(3, 3))
  expect(fixture.send(A, 1, { knownApplied: 0 })).toEqual(rejected('session_expired', 4))
  fixture.time += 101
  expect(fixture.send(A, 2)).toEqual(counted(4, 5))
  expect(fixture.send(A, 1, { knownApplied: 0 })).toEqual(rejected('session_expired', 6))
  fixture.restart()
  expect(fixture.send(A, 1, { knownApplied: 0 })).toEqual(rejected('session_expired', 7))
  // The minimum still applies when the table is no longer full.
  fixture.skip(3)
  fixture.time += 101
  expect(fixture.send(B, 9, { acked: 8 })).toEqual(counted(5, 8))
  expect(fixture.send(A, 1, { knownApplied: 0 })).toEqual(rejected('session_expired', 12))
  expect(fixture.value).toBe('5')
})

test('a reopened session rejects duplicates from before its eviction', () => {
  const fixture = new Group()
  fixture.send(A, 1, { knownApplied: 0 })
  fixture.skip(20)
  fixture.time += 200
  expect(fixture.send(A, 2)).toEqual(counted(2, 2))
  expect(fixture.send(A, 1, { knownApplied: 0 })).toEqual(rejected('session_expired', 23))
  fixture.restart()
  expect(fixture.send(A, 1, { knownApplied: 0 })).toEqual(rejected('session_expired', 24))
  expect(fixture.value).toBe('2')
})

test('a duplicate refreshes its session, but a rejected command does not', () => {
  const fixture = new Group()
  fixture.send(A, 1)
  fixture.send(B, 1)
  fixture.send(B, 2, { acked: 1 })
  fixture.skip(8)
  fixture.time += 60
  fixture.send(A, 1)
  fixture.send(B, 1)
  fixture.skip(8)
  fixture.time += 60
  fixture.send(C, 1)
  expect(fixture.machine.lookup(A, 1)).toEqual(counted(1, 1))
  expect(fixture.machine.lookup(B, 2)).toBeUndefined()
})

test('unacknowledged results are limited per session and in total', () => {
  const fixture = new Group()
  for (let seq = 1; seq <= 3; seq++) fixture.send(A, seq)
  expect(fixture.send(A, 4)).toEqual(rejected('overloaded', 4))
  for (let seq = 1; seq <= 2; seq++) fixture.send(B, seq)
  expect(fixture.send(B, 3)).toEqual(rejected('overloaded', 7))
  fixture.restart()
  expect(fixture.send(B, 3)).toEqual(rejected('overloaded', 8))
  expect(fixture.send(A, 4, { acked: 1 })).toEqual(counted(6, 9))
  expect(fixture.value).toBe('6')
})

test('idle sessions are evicted when the result limit is reached', () => {
  for (const [name, gone] of [
    [B, A],
    [C, B]
  ] as const) {
    const fixture = new Group({ ...LIMITS, sessionsMax: 5 })
    fixture.send(B, 1)
    for (const old of [A, id('d')]) for (let seq = 1; seq <= 2; seq++) fixture.send(old, seq)
    expect(fixture.send(name, 2)).toEqual(rejected('overloaded', 6))
    fixture.time += 101
    expect(fixture.send(name, 2)).toEqual(counted(6, 7))
    // A delayed duplicate cannot reopen the evicted session.
    expect(fixture.send(gone, 1, { knownApplied: 0 })).toEqual(rejected('session_expired', 8))
  }
})

test('the number of keys in the results of a session is limited', () => {
  const group = new Group({ ...LIMITS, sessionResultsMax: 10_000, resultsMax: 10_000 })
  const writes = Array.from({ length: 400 }, (_, i) => {
    return { type: 'put', key: utf8(`k${i}`), value: utf8('v') } as const
  })
  const transact = (seq: number, acked = 0): ApplyResult['type'] => {
    const part = { group: 1, knownApplied: 0, checks: [], writes }
    const operation = { type: 'transact', parts: [part] } as const
    const command = encodeCommand({ session: A, seq, ackedUpTo: acked, knownApplied: 0, operation })
    const index = group.machine.applied.index + 1
    return group.machine.apply(index, 1, encodeBody(1_000, [command]))[0]?.type ?? 'rejected'
  }
  const answers = [1, 2, 3, 4].map((seq) => transact(seq))
  expect(answers).toEqual(['result', 'result', 'result', 'rejected'])
  group.restart()
  expect([transact(4), transact(4, 1), transact(5, 3)]).toEqual(['rejected', 'result', 'result'])
})

test.each([
  [2, 'rejected'],
  [3, 'result']
])('in entries of version %i, a put after large Redis replies is %s', (version, expected) => {
  const { machine } = new Group()
  const id = { session: A, ackedUpTo: 0, knownApplied: 0 }
  const answers = [{ ...id, seq: 1, replies: new Uint8Array(16 * LIMITS.sessionKeysMax) }]
  const batch = { index: 0, counter: 0, reads: [], writes: [], revisions: [], answers }
  machine.apply(1, 1, encodeBody(1, [leaderCommand({ type: 'store-batch', ...batch })], version))
  const operation = { type: 'put', key: utf8('k'), value: utf8('v') } as const
  const put = encodeCommand({ ...id, seq: 2, operation })
  expect(machine.apply(2, 1, encodeBody(1, [put], version))[0]?.type).toBe(expected)
})

test('evicting a session deletes its row', () => {
  const fixture = new Group()
  fixture.send(A, 1)
  fixture.machine.prepareFlush()
  const kept = fixture.table.records.size
  fixture.skip(20)
  fixture.time += 200
  fixture.send(B, 1)
  fixture.machine.prepareFlush()
  expect(fixture.table.records.size).toBe(kept)
  fixture.skip(20)
  fixture.time += 200
  fixture.send(A, 2)
  fixture.restart()
  expect(fixture.machine.lookup(A, 1)).toBeUndefined()
  expect(fixture.machine.lookup(A, 2)).toEqual(counted(3, 3))
  expect(fixture.machine.sessions.count).toBe(1)
})

test('the last tenth of the session slots is reserved for nodes', () => {
  const fixture = new Group({ ...LIMITS, sessionsMax: 20, resultsMax: 100, indexWindow: 1_000 })
  const name = (i: number): string => i.toString(16).padStart(32, '0')
  const isOpenTo = (i: number): boolean =>
    fixture.machine.sessions.admitsClient(name(i), fixture.machine.time)
  for (let i = 1; i <= 20; i++) {
    expect(isOpenTo(i)).toBe(i <= 18)
    fixture.send(name(i), 1)
    fixture.time += 1
  }
  expect(isOpenTo(1)).toBe(true)
  // Idle sessions count as free slots: the first two for nodes, further ones for clients.
  fixture.time += 82
  fixture.send(name(20), 2)
  expect(isOpenTo(21)).toBe(false)
  fixture.time += 1
  fixture.send(name(20), 3)
  expect(isOpenTo(21)).toBe(true)
})

test.each([false, true])('a closed session makes room soon (restarts: %s)', (restarts) => {
  const limits = { ...LIMITS, indexWindow: 1_000, unusedMsMin: 600_000 }
  const group = new Group(limits)
  group.send(A, 1)
  group.send(B, 1, { knownApplied: 0 })
  group.send(B, 2, { acked: 1, closes: true })
  expect(group.send(B, 1, { knownApplied: 0 })).toEqual(counted(2, 2))
  group.time += CLOSED_MS_MIN
  expect(group.send(C, 1)).toMatchObject({ code: 'overloaded' })
  expect(group.machine.sessions.admitsClient(C, group.time)).toBe(false)
  if (restarts) group.restart(true, limits)
  group.time += 1
  expect(group.machine.sessions.admitsClient(C, group.time)).toBe(true)
  expect(group.send(C, 1)).toMatchObject({ result: { value: 3 } })
  // The open session is older, but stays. A delayed duplicate from the closed one does not run.
  expect(group.machine.lookup(A, 1)).toEqual(counted(1, 1))
  expect(group.send(B, 1, { knownApplied: 0 })).toMatchObject({ code: 'session_expired' })
  expect(group.value).toBe('3')
})

test('closing takes no revision, opens no session, and does not depend on restarts', () => {
  const limits = { ...LIMITS, indexWindow: 1_000, unusedMsMin: 600_000 }
  const digests = [false, true].map((restarts) => {
    const group = new Group(limits)
    const send = (...args: Parameters<Group['send']>): void => {
      group.send(...args)
      if (restarts) group.restart(true, limits)
    }
    for (const session of [A, B]) send(session, 1)
    for (const session of [C, B, A, B]) send(session, 2, { closes: true })
    expect([group.machine.counter, group.machine.sessions.count]).toEqual([2, 2])
    group.time += CLOSED_MS_MIN + 1
    send(C, 1)
    expect(group.machine.lookup(B, 1)).toBeUndefined()
    send(B, 3)
    for (const session of [C, B]) send(session, 4, { closes: true })
    return group.machine.digest()
  })
  expect(digests[1]).toBe(digests[0])
})

test('an eviction skips a session that was used since, and lets no duplicate run', () => {
  const limits = { ...LIMITS, indexWindow: 1_000 }
  const group = new Group(limits)
  for (const session of [A, B]) group.send(session, 1)
  const eviction = leaderCommand({ type: 'evict-sessions', index: 2, sessions: [A, B, C] })
  group.send(B, 2)
  group.machine.apply(4, 1, encodeBody(group.time, [eviction]))
  group.restart(false, limits)
  expect([group.machine.counter, group.machine.sessions.count]).toEqual([3, 1])
  expect(group.send(A, 1, { knownApplied: 0 })).toMatchObject({ code: 'session_expired' })
  expect(group.send(B, 2)).toEqual(counted(3, 3))
})

test('an eviction skips a session with an open transaction', () => {
  const sessions = new Sessions(LIMITS, [], 0)
  sessions.storeDecision({ session: A, seq: 1 }, { type: 'done' }, { index: 1, time: 1, number: 1 })
  sessions.pin(A)
  sessions.evictListed({ type: 'evict-sessions', index: 1, sessions: [A] })
  expect(sessions.count).toBe(1)
})
