import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import type { Operation } from '../../../../../src/base/protocol/commands/command.ts'
import type { Stamp } from '../../../../../src/base/protocol/history/stamp.ts'
import { PROTOCOL_VERSION } from '../../../../../src/base/protocol/links/handshake.ts'
import { sectionOf } from '../../../../../src/base/protocol/redis/databases.ts'
import { changedKey } from '../../../../../src/core/state/keys/keys.ts'
import { LogState } from '../../../../../src/core/state/log-state.ts'
import { CHUNK, splitIntoChunks } from '../../../../../src/core/state/redis/chunks.ts'
import type { Pass } from '../../../../../src/core/state/redis/databases.ts'
import type { StateMachine } from '../../../../../src/core/state/state-machine.ts'
import {
  ABORT,
  drop,
  OLD,
  PartitionFixture,
  prepare,
  put,
  resolve,
  transact,
  workOf
} from '../../../../support/state/partition-fixture.ts'
import { LogFixture, MEMBERS } from '../log-fixture.ts'

const HOME = sectionOf(0, 'home')
const FLUSH = { type: 'flush-sections', sections: [HOME] } as const
const START_HISTORY = { type: 'history', step: 'configure', version: 1, since: 1 } as const
const REDIS_KEY = '{redis:0}k'

const committedAt = (stamp: Stamp): Operation => ({ type: 'resolve', committed: true, stamp })

function listen(state: StateMachine, changes: string[]): void {
  state.listener = (change) => {
    const type = change.record === undefined ? 'delete' : 'put'
    changes.push(`${type} ${utf8Text(changedKey(change))} ${state.stamps.ofChange}`)
  }
}

/** Restarts before every command, to prove that all stamps are stored. */
class Fixture {
  readonly partition = new PartitionFixture()
  readonly changes: string[] = []

  constructor(clusterVersion = PROTOCOL_VERSION) {
    this.partition.clusterVersion = clusterVersion
  }

  get closed(): Stamp {
    return this.partition.machine.stamps.closed
  }

  /** Returns the result of the command, in an entry of the time `ms`. */
  at(ms: number, operation: Operation, seq = ms): unknown {
    const { closed, partition } = this
    partition.restart()
    expect(this.closed).toBe(closed)
    partition.time = ms
    listen(partition.machine, this.changes)
    return partition.result(seq, operation)
  }

  sweepAt(ms: number): void {
    const pass = this.partition.machine.databases.passes.get(HOME) as Pass
    const keys = [utf8(REDIS_KEY)]
    this.at(ms, { type: 'sweep-sections', pass: HOME, ...pass, keys, next: undefined })
  }
}

function logAt(stamp: Stamp, ...groups: readonly number[]): LogFixture {
  const fixture = new LogFixture(...groups)
  fixture.head = { time: 1, stamp, clusterVersion: PROTOCOL_VERSION }
  return fixture
}

test('stamps rise although a leader has an earlier time, or does not know of the upgrade', () => {
  const fixture = new Fixture()
  fixture.at(5, put('a', ''))
  fixture.at(2, put('b', ''))
  fixture.partition.clusterVersion = 3
  fixture.at(9, put('c', ''))
  expect(fixture.changes).toEqual(['put a 5000', 'put b 5001', 'put c 5002'])
})

test('the stamp of an entry is closed only after its last command', () => {
  const { partition } = new Fixture()
  const { machine } = partition
  const closed: Stamp[] = []
  machine.listener = () => closed.push(machine.stamps.closed)
  partition.run(1, put('a', ''))
  expect([...closed, machine.stamps.closed]).toEqual([999_999, 1_000_000])
})

test('the oldest prepared part holds the closed stamp, and writes with that of its commit', () => {
  const fixture = new Fixture()
  fixture.at(1, prepare(workOf([put('a', '')])))
  fixture.at(2, prepare(workOf([put('b', '')])))
  fixture.at(3, put('c', ''))
  expect(fixture.closed).toBe(999)
  fixture.at(4, committedAt(1_500), 1)
  expect(fixture.closed).toBe(1_999)
  fixture.at(5, resolve(false), 2)
  expect(fixture.closed).toBe(5_000)
  expect(fixture.changes).toEqual(['put c 3000', 'put a 1500'])
})

test.each(['COMMIT', 'DECIDE'])('a late ABORT gets the stamp of the %s', (step) => {
  const fixture = new Fixture()
  const work = workOf([put('a', '')])
  const votes = [{ group: 2, applied: 1, results: [] }]
  if (step === 'COMMIT') fixture.at(1, OLD.create(work))
  fixture.at(2, step === 'COMMIT' ? OLD.commit : { type: 'decide', work, votes }, 1)
  expect(fixture.at(3, ABORT, 1)).toEqual({ type: 'ended', committed: true, stamp: 2_000 })
  expect(fixture.changes).toEqual(['put a 2000'])
})

test('nothing is closed while a part from before the upgrade is prepared', () => {
  const fixture = new Fixture(3)
  fixture.at(1, prepare(workOf([put('a', '')])))
  fixture.partition.clusterVersion = PROTOCOL_VERSION
  fixture.at(2, put('b', ''))
  expect(fixture.closed).toBe(0)
  fixture.at(3, resolve(true), 1)
  expect([fixture.closed, fixture.changes.at(-1)]).toEqual([3_000, 'put a 3000'])
})

test('a chunked write has one stamp, which is closed after its last chunk', () => {
  const fixture = new Fixture()
  const chunks = splitIntoChunks([put('a', ''), put('b', '')], () => 0, 1).map(CHUNK.encode)
  const basis = { index: 0, counter: 0, time: 1 }
  fixture.at(1, { type: 'store-chunks', ...basis, chunks, onlyDeletes: false, answers: [] })
  fixture.at(2, { type: 'apply-chunk' })
  expect(fixture.closed).toBe(999)
  fixture.at(3, { type: 'apply-chunk' })
  expect([fixture.closed, ...fixture.changes]).toEqual([3_000, 'put a 1000', 'put b 1000'])
})

test('a key whose lease ends after the commit that holds it expires after that commit', () => {
  const fixture = new Fixture()
  const lock = { isInternal: false, key: utf8('k') }
  const options = { shared: false, wait: true, ttlMs: 1_000, owner: '' }
  const { token } = fixture.at(1, { type: 'acquire', ...lock, ...options }) as { token: number }
  const lease = { type: 'lock', ...lock, token, leasedKey: lock.key } as const
  fixture.at(2, transact(workOf([put('k', '1')], [lease])))
  fixture.at(3, prepare(workOf([{ type: 'increment', key: lock.key, by: 1 }])))
  fixture.at(4, { type: 'release', ...lock, token })
  fixture.at(5, committedAt(3_500), 3)
  expect(fixture.changes).toEqual(['put k 2000', 'put k 3500', 'delete k 5000'])
})

test.each([
  { write: put(REDIS_KEY, 'new'), changes: ['put 2500', 'delete 6000'] },
  { write: drop(REDIS_KEY), changes: ['delete 2500'] }
])('a $write.type that commits before a flush keeps its place', ({ write, changes }) => {
  const fixture = new Fixture()
  fixture.at(1, put(REDIS_KEY, 'old'))
  fixture.at(1, START_HISTORY)
  fixture.at(2, prepare(workOf([write])))
  fixture.at(3, FLUSH)
  fixture.sweepAt(4)
  fixture.at(5, committedAt(2_500), 2)
  expect(fixture.partition.text(REDIS_KEY)).toBeUndefined()
  fixture.sweepAt(6)
  expect(fixture.changes.slice(1).map((one) => one.replace(`${REDIS_KEY} `, ''))).toEqual(changes)
  expect(fixture.partition.machine.keyCount).toBe(0)
})

test('a flushed key is deleted before the commit that writes it again', () => {
  const fixture = new Fixture()
  fixture.at(1, put(REDIS_KEY, 'old'))
  fixture.at(1, START_HISTORY)
  fixture.at(2, FLUSH)
  fixture.at(3, prepare(workOf([put(REDIS_KEY, 'new')])))
  fixture.sweepAt(4)
  fixture.at(5, committedAt(3_500), 3)
  expect(fixture.changes.slice(1)).toEqual([`delete ${REDIS_KEY} 3500`, `put ${REDIS_KEY} 3500`])
})

test('an entry closes all partitions of its log, and a commit in one entry has one stamp', () => {
  const fixture = logAt(70, 1, 2, 3)
  fixture.run(3, 1, put('a', ''))
  fixture.log = fixture.restarted()
  expect([1, 2, 3].map((group) => fixture.log.closedStamp(group))).toEqual([70, 70, 70])
  const changes: string[] = []
  for (const state of fixture.log.partitions) listen(state, changes)
  const parts = [1, 2].map((group) => ({ group, knownApplied: 1, ...workOf([put('k', '')]) }))
  fixture.run(1, 2, { type: 'transact', parts })
  expect(changes).toEqual(['put k 71', 'put k 71'])
})

test.each([1, 2])('both logs of a split store the stamp of a write to partition %i', (group) => {
  const fixture = logAt(70, 1, 2)
  fixture.run(group, 1, put('a', ''))
  fixture.log.prepareFlush()
  const logs = [{ partitions: [2], members: MEMBERS }]
  fixture.change({ step: 'split', epoch: 5, logs }).created[0]?.prepareFlush()
  expect([1, 2].map((host) => new LogState(fixture.reopen(host)).stamp)).toEqual([70, 70])
})

test('a released log closes no more, and the log that adopts it continues from its stamp', () => {
  const [target, source] = [logAt(10, 1, 2), logAt(70, 3, 4)]
  target.run(1, 1, put('a', ''))
  source.run(4, 1, put('a', ''))
  source.change({ step: 'release', epoch: 5, target: 1 })
  source.run(4, 2, put('a', ''))
  expect(source.log.closedStamp(3)).toBe(70)
  target.source = source
  for (const { node } of MEMBERS) target.change({ step: 'offer', epoch: 5, source: 3, node })
  target.run(3, 1, put('b', ''))
  expect(target.log.get(3)?.stamps.applied).toBe(71)
})
