import { deepStrictEqual } from 'node:assert'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { Malformed, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { Operation } from '../../../../../src/base/protocol/commands/command.ts'
import type { Change } from '../../../../../src/base/protocol/history/block.ts'
import { stampAt } from '../../../../../src/base/protocol/history/stamp.ts'
import { hex } from '../../../../../src/base/protocol/ids.ts'
import type { DataOperation } from '../../../../../src/base/protocol/keys/operation.ts'
import type { KeyChange } from '../../../../../src/base/protocol/keys/record.ts'
import { VALUE_BYTES_MAX } from '../../../../../src/base/protocol/limits.ts'
import { PROTOCOL_VERSION } from '../../../../../src/base/protocol/links/handshake.ts'
import { sectionOf } from '../../../../../src/base/protocol/redis/databases.ts'
import { type PageChange, pageDifference } from '../../../../../src/base/protocol/redis/pages.ts'
import { TRIM_ROWS_MAX } from '../../../../../src/core/state/history/partition-history.ts'
import { CHUNK, splitIntoChunks } from '../../../../../src/core/state/redis/chunks.ts'
import { pageBefore } from '../../../../../src/core/state/redis/page-difference.ts'
import {
  blockKey,
  DATA_PREFIX,
  isBlockKey,
  PAGE_PREFIX
} from '../../../../../src/core/state/rows/row-keys.ts'
import {
  add,
  C,
  drop,
  PartitionFixture,
  prepare,
  put,
  resolve,
  touch,
  transact,
  workOf
} from '../../../../support/state/partition-fixture.ts'
import { configure, HistoryFixture } from './fixture.ts'

const HOME = sectionOf(0, 'home')
const REDIS_KEYS = ['{redis:0}a', '{redis:0}b']
const LOCK = { isInternal: false, key: utf8('a') } as const
const FLUSH: Operation = { type: 'flush-sections', sections: [HOME] }

type Step = (fixture: HistoryFixture) => void
const running =
  (operation: Operation): Step =>
  (fixture) =>
    fixture.run(operation)

const pagedPut = (key: string, pages: readonly PageChange[]): DataOperation => ({
  type: 'put',
  key: utf8(key),
  value: utf8('head'),
  paged: { expiresAt: undefined, pageSet: C, pages }
})

const sweepFlushed: Step = (fixture) => {
  const pass = fixture.partition.machine.databases.passes.get(HOME)
  const keys = REDIS_KEYS.map(utf8)
  if (pass) fixture.run({ type: 'sweep-sections', pass: HOME, ...pass, keys, next: undefined })
}

const leaseAndRelease: Step = (fixture) => {
  const acquire = {
    type: 'acquire',
    ...LOCK,
    shared: false,
    wait: false,
    ttlMs: 1_000,
    owner: ''
  } as const
  const { token } = fixture.run(acquire) as { token: number }
  fixture.run(
    transact(workOf([put('a', 'leased')], [{ type: 'lock', ...LOCK, token, leasedKey: utf8('a') }]))
  )
  fixture.run({ type: 'release', ...LOCK, token })
}

const KEY = fc.constantFrom('a', 'b', ...REDIS_KEYS)
const WRITE = fc.oneof(
  fc
    .tuple(KEY, fc.constantFrom(1, 3_000), fc.constantFrom(undefined, 5))
    .map(([key, length, ttl]) => put(key, '1'.repeat(length), ttl)),
  KEY.chain((key) => fc.constantFrom(drop(key), touch(key), add(key)))
)
// The kept ranges need not fit the stored page.
const PAGE = fc.record(
  {
    page: fc.nat(1),
    bytes: fc.option(fc.uint8Array({ minLength: 4, maxLength: 40, size: 'max' }), {
      nil: undefined
    }),
    kept: fc.record({ before: fc.nat(8), after: fc.nat(8) })
  },
  { requiredKeys: ['page', 'bytes'] }
)
const STEP: fc.Arbitrary<Step> = fc.oneof(
  WRITE.map(running),
  fc.array(WRITE, { minLength: 1 }).map((writes) => running(transact(workOf(writes)))),
  fc.tuple(KEY, fc.array(PAGE)).map(([key, pages]) => running(pagedPut(key, pages))),
  KEY.map(utf8).chain((key) =>
    fc.constantFrom(
      running({ type: 'sweep', keys: [key] }),
      running({ type: 'restore', followsPage: false, records: [{ type: 'put', key, value: key }] })
    )
  ),
  fc.constantFrom(
    running(FLUSH),
    sweepFlushed,
    leaseAndRelease,
    running({ type: 'sweep-pages', pageSet: C, pages: [0, 1], isLast: true })
  )
)

/** The rows of keys and pages, and the floors of flushes. */
type Image = Map<string | number, Uint8Array | number>

function imageOf({ partition: { table, machine } }: HistoryFixture): Image {
  const image: Image = new Map(machine.databases.flushed.floors)
  for (const [name, [key, row]] of table.records)
    if (key[0] === DATA_PREFIX[0] || key[0] === PAGE_PREFIX[0]) image.set(name, row)
  return image
}

function moveTo(side: 'before' | 'after', image: Image, change: Change): void {
  const name = change.type === 'flush' ? change.section : hex(change.rowKey)
  let value: Uint8Array | number | undefined
  if (change.type === 'flush') value = change[side]
  else if (change.type === 'key') value = side === 'before' ? change.previous : change.record
  else
    value = pageBefore(
      { ...change, before: change[side] },
      image.get(name) as Uint8Array | undefined
    )
  if (value === undefined) image.delete(name)
  else image.set(name, value)
}

const keyChanges = ({ changes }: HistoryFixture) =>
  changes.filter((change) => change.type === 'key')
const storedBlocks = ({ partition }: HistoryFixture): number =>
  [...partition.table.records.values()].filter(([key]) => isBlockKey(key)).length

test('the changes of each command lead from one state to the next, and back', async () => {
  const property = fc.property(fc.array(STEP, { minLength: 20 }), (steps) => {
    const fixture = new HistoryFixture()
    for (const step of steps) {
      const [before, image, known] = [imageOf(fixture), imageOf(fixture), fixture.changes.length]
      fixture.partition.time += 2
      step(fixture)
      const changes = fixture.changes.slice(known)
      for (const change of changes) moveTo('after', image, change)
      deepStrictEqual(image, imageOf(fixture))
      for (const change of changes.toReversed()) moveTo('before', image, change)
      deepStrictEqual(image, before)
    }
  })
  await fc.assert(property, { numRuns: 40 })
})

test('restarts do not change the blocks, which have the events of watches', async () => {
  const property = fc.property(fc.array(STEP, { minLength: 20 }), (steps) => {
    const [steady, restarting] = [new HistoryFixture(), new HistoryFixture()]
    const events: (KeyChange & { ordinal: number })[] = []
    steady.partition.machine.listener = (change) => {
      events.push({
        ...change,
        ordinal: events.filter((one) => one.position === change.position).length
      })
    }
    for (const step of steps) {
      for (const fixture of [steady, restarting]) {
        fixture.partition.time += 9_000
        step(fixture)
      }
      restarting.verify()
      expect(restarting.partition.machine.digest()).toBe(steady.partition.machine.digest())
    }
    deepStrictEqual(restarting.blocks, steady.blocks)
    deepStrictEqual(
      keyChanges(steady).map(({ type, stamp, previous, wasFlushed, origin, ...event }) => event),
      events
    )
  })
  await fc.assert(property, { numRuns: 15 })
})

test('a write in chunks counts its changes across blocks and restarts', () => {
  const fixture = new HistoryFixture()
  const { applied, counter, time } = fixture.partition.machine
  const writes = ['a', 'b', 'c'].map((key) => put(key, 'x'.repeat(VALUE_BYTES_MAX)))
  const chunks = splitIntoChunks(writes, () => 0, 1).map(CHUNK.encode)
  fixture.run({
    type: 'store-chunks',
    index: applied.index,
    counter,
    time,
    chunks,
    onlyDeletes: false,
    answers: []
  })
  const stamp = fixture.partition.machine.stamps.applied
  for (const _ of chunks) {
    fixture.run({ type: 'apply-chunk' })
    fixture.verify()
  }
  expect(keyChanges(fixture).map((one) => [one.stamp, one.ordinal])).toEqual(
    [0, 1, 2].map((ordinal) => [stamp, ordinal])
  )
  expect(fixture.blocks.map(({ closed }) => closed)).toEqual(chunks.map(() => stamp - 1))
})

test('a small edit of a page takes little space', () => {
  const fixture = new HistoryFixture()
  const page = new Uint8Array(4_000)
  fixture.run(pagedPut('a', [{ page: 1, bytes: page }]))
  const { bytes } = fixture.history
  fixture.run(pagedPut('a', [pageDifference(1, page, page.with(0, 1).with(2_000, 1))]))
  expect(fixture.history.bytes - bytes).toBeLessThan(200)
})

test('neither a flushed nor an expired value passes for a visible one', () => {
  const fixture = new HistoryFixture()
  for (const operation of [put('{redis:0}a', '1'), put('b', '1', 1), FLUSH]) fixture.run(operation)
  sweepFlushed(fixture)
  fixture.partition.time++
  fixture.run(put('b', '2'))
  expect(keyChanges(fixture).slice(2)).toMatchObject([
    { wasFlushed: true, record: undefined },
    { wasFlushed: false, expired: true },
    { wasFlushed: false, previous: undefined }
  ])
})

test('a search finds each block by its stamp and by its position', () => {
  const fixture = new HistoryFixture()
  fixture.fill(40)
  fixture.fill(1, 1)
  fixture.trim(3)
  fixture.verify()
  const { history, blocks } = fixture
  for (const [i, { stamp, position }] of blocks.entries()) {
    expect([stamp - 1, stamp].map((one) => history.blockAfterStamp(one))).toEqual([i + 3, i + 4])
    expect([position - 1, position].map((one) => history.blockAfterPosition(one))).toEqual([
      i + 3,
      i + 4
    ])
  }
  expect([history.oldestStamp, history.oldestPosition]).toEqual([stampAt(1_003), 3])
})

test('a change does not share its block with one that is over a minute older', () => {
  const fixture = new HistoryFixture()
  for (let i = 0; i < 3; i++) {
    fixture.run(put('a', '1'))
    fixture.partition.time += 40_000
  }
  expect(fixture.blocks.map(({ changes }) => changes.length)).toEqual([2, 1])
})

test.each([true, false])(
  'off and on leaves no gap that seems complete; the partition saw both: %s',
  (sawBoth) => {
    const fixture = new HistoryFixture()
    fixture.fill(2)
    const lateTrim = {
      type: 'history',
      step: 'trim',
      first: fixture.history.startOf(1),
      seals: false
    } as const
    if (sawBoth) fixture.run(configure(2, 0))
    fixture.run(put('missed', '1'))
    fixture.run(configure(3, 3))
    const { applied } = fixture.partition.machine.stamps
    for (const late of [configure(2, 0), lateTrim]) fixture.run(late)
    fixture.verify()
    expect(fixture.history).toMatchObject({ oldestStamp: applied, oldestPosition: 3, bytes: 0 })
    expect(storedBlocks(fixture)).toBe(0)
  }
)

test('other limits keep the history, and its rows are deleted in bounded steps', () => {
  const fixture = new HistoryFixture()
  fixture.fill(TRIM_ROWS_MAX + 2)
  fixture.run(configure(2, 1))
  expect(fixture.history.firstBlock).toBe(0)
  fixture.run(configure(3, 0))
  for (const left of [2, 0]) {
    fixture.trim()
    fixture.verify()
    expect(storedBlocks(fixture)).toBe(left)
  }
})

test('recording begins only after the last transaction without a stamp', () => {
  const partition = new PartitionFixture()
  partition.run(1, prepare(workOf([put('a', '1')])))
  partition.clusterVersion = PROTOCOL_VERSION
  partition.run(0, configure(1, 1))
  expect(partition.machine.history.oldestStamp).toBe(Infinity)
  partition.run(1, resolve(true))
  partition.run(0, configure(1, 1))
  expect(partition.machine.history.isRecording).toBe(true)
})

test('a recovery drops the history, and forgets its settings', () => {
  const fixture = new HistoryFixture()
  fixture.fill(2)
  fixture.partition.machine.restart({
    applied: { index: 99, term: 1 },
    counter: 99,
    configuration: utf8('')
  })
  fixture.verify()
  fixture.run(configure(1, 1))
  expect(fixture.history).toMatchObject({ bytes: 0, oldestPosition: 99 })
})

test('verification finds a damaged block and a missing one', () => {
  const fixture = new HistoryFixture()
  const { table } = fixture.partition
  fixture.fill(2)
  for (const row of [table.get(blockKey(0))?.with(100, 0), undefined]) {
    table.set(blockKey(0), row)
    expect(() => fixture.verify()).toThrow(Malformed)
  }
})

test('a sweep leaves the rest of many large values to the next one', () => {
  const fixture = new HistoryFixture()
  const { partition } = fixture
  const puts = Array.from({ length: 18 }, (_, i) => put(`${i}`, 'x'.repeat(1024 * 1024), 1))
  for (const one of puts) fixture.run(one)
  partition.time += 10
  partition.machine.expiries.soonest = Infinity
  fixture.run({ type: 'sweep', keys: puts.map(({ key }) => key) })
  const { keyCount, expiries } = partition.machine
  expect([keyCount, expiries.soonest]).toEqual([2, partition.time])
})
