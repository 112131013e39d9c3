import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../../../src/base/protocol/commands/command.ts'
import type { AnchoredTransaction } from '../../../../../src/base/protocol/commit/transaction.ts'
import type { KeyRecord } from '../../../../../src/base/protocol/keys/record.ts'
import { HeldRequests } from '../../../../../src/core/replication/partition/held-requests.ts'
import type {
  IntentResolver,
  TransactionStatus
} from '../../../../../src/core/replication/partition/intent-resolver.ts'
import type { ReplyContent, Responder } from '../../../../../src/core/replication/replies.ts'
import { IntentWaits } from '../../../../../src/core/replication/two-phase-commit/intent-waits.ts'
import {
  type LockedLog,
  LockTable
} from '../../../../../src/core/replication/two-phase-commit/lock-table.ts'
import { encodeBody } from '../../../../../src/core/state/log/log-entry.ts'
import { loadSavedState, NO_ROWS } from '../../../../../src/core/state/saved-state/meta.ts'
import { StateMachine } from '../../../../../src/core/state/state-machine.ts'
import { MapTable, SESSION } from '../../../../support/state/fixture.ts'

// A blocked request resumes exactly once, after the transaction is resolved. A read returns the old
// or new value according to the transaction's status, and retries if that is unknown.

const KEY = utf8('k')

class Fixture {
  readonly state = new StateMachine(
    { group: 1, table: new MapTable() },
    loadSavedState(undefined, NO_ROWS)
  )
  now = 0
  readonly queries: {
    readonly ref: AnchoredTransaction
    readonly onStatus: (status: TransactionStatus) => void
  }[] = []
  readonly pushed: number[] = []
  readonly log: string[] = []
  readonly held = new HeldRequests(1, () => this.now)
  readonly #resolver: IntentResolver = {
    pushAfterMs: 2_000,
    queryStatus: (ref, onStatus) => void this.queries.push({ ref, onStatus }),
    push: ({ seq }) => void this.pushed.push(seq)
  }
  readonly #log = {
    clock: { peek: () => 0 },
    commitMs: 0,
    replicas: () => [],
    proposeDeferred() {}
  }
  readonly replica = {
    group: 1,
    isLeader: true,
    state: this.state,
    held: this.held,
    lockTable: new LockTable(this.#log as unknown as LockedLog, this.#resolver, () => this.now)
  }
  readonly intentWaits = new IntentWaits(
    this.replica as ConstructorParameters<typeof IntentWaits>[0],
    this.#resolver,
    () => this.now
  )

  run(seq: number, operation: Operation): void {
    const { index } = this.state.applied
    const numbers = { session: SESSION, seq, ackedUpTo: 0, knownApplied: index }
    const body = encodeBody(1_000 + this.now, [encodeCommand({ ...numbers, operation })])
    this.state.apply(index + 1, 1, body)
  }

  /** Sets `k` to `old` and prepares transaction `seq`, which writes `new`. */
  prepare(seq: number, ttlMs?: number): AnchoredTransaction {
    this.run(100, { type: 'put', key: KEY, value: utf8('old') })
    const ttl = ttlMs === undefined ? {} : { ttlMs }
    const put = { type: 'put', key: KEY, value: utf8('new'), ...ttl } as const
    this.run(seq, {
      type: 'prepare',
      anchor: 2,
      anchorKnownApplied: 0,
      work: { checks: [], writes: [put] }
    })
    return { session: SESSION, seq, anchor: 2, knownApplied: 0 }
  }

  tick(): void {
    this.held.dropExpired()
    this.intentWaits.tick()
  }

  resolve(seq: number, committed: boolean): void {
    this.run(seq, { type: 'resolve', committed })
    this.intentWaits.onApplied()
  }

  wait(ref: AnchoredTransaction, name: string, until = Number.POSITIVE_INFINITY): void {
    this.intentWaits.wait(ref, this.#responder(name, until), () => this.log.push(`${name} resumes`))
  }

  read(name: string, until = Number.POSITIVE_INFINITY): void {
    const intent = this.state.transactions.intentOn(KEY)
    if (intent === undefined) throw new Error('no intent')
    const answer = (record: KeyRecord | undefined): void => {
      const text = record === undefined ? 'nothing' : utf8Text(record.value)
      this.log.push(`${name} sees ${text}`)
    }
    const retry = (): void => void this.log.push(`${name} retries`)
    const conflict = { intent, old: this.state.read(KEY) }
    this.intentWaits.read(conflict, this.#responder(name, until), { answer, retry })
  }

  #responder(name: string, until: number): Responder {
    return {
      respond: ({ code }: ReplyContent) => void this.log.push(`${name} gets ${code}`),
      isExpired: (now) => now >= until
    }
  }
}

const NOT_LEADER: ReplyContent = {
  outcome: 'rejected',
  code: 'not_leader',
  message: '',
  applied: 0,
  leader: '',
  waitMs: 0,
  body: new Uint8Array(0)
}

test('writes resume in order, and only after the transaction is resolved', () => {
  const fixture = new Fixture()
  const ref = fixture.prepare(1)
  fixture.wait(ref, 'a')
  fixture.wait(ref, 'b')
  fixture.run(2, { type: 'tick' })
  fixture.intentWaits.onApplied()
  expect([fixture.log, fixture.intentWaits.count]).toEqual([[], 2])
  fixture.resolve(1, true)
  expect([fixture.log, fixture.intentWaits.count]).toEqual([['a resumes', 'b resumes'], 0])
  fixture.intentWaits.onApplied()
  expect(fixture.log.length).toBe(2)
})

test('a resumed request can block on the next transaction', () => {
  const fixture = new Fixture()
  const first = fixture.prepare(1)
  const responder: Responder = { respond: () => {}, isExpired: () => false }
  fixture.intentWaits.wait(first, responder, () => fixture.wait({ ...first, seq: 2 }, 'a'))
  fixture.run(1, { type: 'resolve', committed: true })
  fixture.prepare(2)
  fixture.intentWaits.onApplied()
  expect([fixture.log, fixture.intentWaits.count]).toEqual([[], 1])
  fixture.resolve(2, false)
  expect([fixture.log, fixture.intentWaits.count]).toEqual([['a resumes'], 0])
})

test('a slow transaction is pushed, and expired requests are dropped', () => {
  const fixture = new Fixture()
  const ref = fixture.prepare(1)
  fixture.wait(ref, 'a', 1_000)
  fixture.wait(ref, 'b')
  fixture.now = 1_999
  fixture.tick()
  expect([fixture.pushed, fixture.intentWaits.count]).toEqual([[], 1])
  fixture.now = 2_000
  fixture.tick()
  expect(fixture.pushed).toEqual([1])
  fixture.resolve(1, false)
  expect(fixture.log).toEqual(['b resumes'])
  const other = fixture.prepare(2)
  fixture.wait(other, 'c', 3_000)
  fixture.now = 9_000
  fixture.tick()
  expect([fixture.pushed, fixture.intentWaits.count]).toEqual([[1], 0])
  fixture.resolve(2, false)
  expect(fixture.log).toEqual(['b resumes'])
})

test('a request that still waits at a tick is parked, and dropped if that rejects it', () => {
  const fixture = new Fixture()
  let isRejected = false
  const park = (): void => {
    isRejected = true
  }
  const responder: Responder = { respond: () => {}, isExpired: () => isRejected, park }
  fixture.intentWaits.wait(fixture.prepare(1), responder, () => {})
  expect([isRejected, fixture.intentWaits.count]).toEqual([false, 1])
  fixture.tick()
  expect([isRejected, fixture.intentWaits.count]).toEqual([true, 0])
})

test('rejectAll rejects each blocked request once', () => {
  const fixture = new Fixture()
  const ref = fixture.prepare(1)
  fixture.wait(ref, 'a')
  fixture.held.rejectAll(NOT_LEADER)
  expect([fixture.log, fixture.intentWaits.count]).toEqual([['a gets not_leader'], 0])
  fixture.resolve(1, true)
  expect(fixture.log).toEqual(['a gets not_leader'])
})

test('the number of blocked requests is limited', () => {
  const fixture = new Fixture()
  const ref = fixture.prepare(1)
  for (let i = 0; i < 12_000; i++) fixture.wait(ref, 'early')
  fixture.wait(ref, 'late')
  expect([fixture.log, fixture.intentWaits.count]).toEqual([['late gets overloaded'], 12_000])
})

test.each<[TransactionStatus, string]>([
  ['pending', 'a sees old'],
  ['aborted', 'a sees old'],
  ['committed', 'a sees new']
])('a read returns the right value for the status %s', (status, seen) => {
  const fixture = new Fixture()
  fixture.prepare(1)
  fixture.read('a')
  expect(fixture.log).toEqual([])
  fixture.queries[0]?.onStatus(status)
  expect(fixture.log).toEqual([seen])
})

test('writes during the status query do not change the result', () => {
  for (const [status, seen] of [
    ['pending', 'old'],
    ['committed', 'new']
  ] as const) {
    const fixture = new Fixture()
    fixture.prepare(1)
    fixture.read('a')
    fixture.resolve(1, true)
    fixture.run(3, { type: 'delete', key: KEY })
    fixture.queries[0]?.onStatus(status)
    expect(fixture.log).toEqual([`a sees ${seen}`])
  }
})

test('with an unknown status a read retries after the intent is resolved', () => {
  const fixture = new Fixture()
  fixture.prepare(1)
  for (const name of ['a', 'b']) fixture.read(name)
  fixture.queries[0]?.onStatus('unknown')
  expect([fixture.log, fixture.intentWaits.count]).toEqual([[], 1])
  fixture.resolve(1, true)
  expect(fixture.log).toEqual(['a retries'])
  fixture.queries[1]?.onStatus('unknown')
  expect(fixture.log).toEqual(['a retries', 'b retries'])
})

test('a committed value with a TTL is read again after it is resolved', () => {
  const fixture = new Fixture()
  fixture.prepare(1, 500)
  fixture.read('a')
  fixture.queries[0]?.onStatus('committed')
  expect(fixture.log).toEqual([])
  fixture.resolve(1, true)
  expect(fixture.log).toEqual(['a retries'])
})

test('an expired read gets no reply', () => {
  const fixture = new Fixture()
  fixture.prepare(1)
  fixture.read('a', 10)
  fixture.read('b', 10)
  fixture.now = 10
  fixture.queries[0]?.onStatus('committed')
  fixture.queries[1]?.onStatus('unknown')
  expect([fixture.log, fixture.intentWaits.count]).toEqual([[], 0])
})

test('with an unknown status a read does not wait on a former leader', () => {
  const fixture = new Fixture()
  fixture.prepare(1)
  fixture.read('late')
  fixture.replica.isLeader = false
  fixture.queries[0]?.onStatus('unknown')
  expect([fixture.log, fixture.intentWaits.count]).toEqual([['late retries'], 0])
})
