import assert from 'node:assert/strict'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { AssertionError } from '../../../../src/base/platform/assert.ts'
import { RaftLog } from '../../../../src/core/raft/log.ts'
import type {
  Configuration,
  Entry,
  Index,
  SnapshotMetadata,
  Term
} from '../../../../src/core/raft/types.ts'
import { LogImage } from '../../../support/raft/disk.ts'

// Compares RaftLog with a plain array of all entries.

const configuration: Configuration = { members: [{ replica: 1, node: 'a', voter: true }] }
const SNAPSHOT: SnapshotMetadata = { index: 1, term: 1, configuration }

class LogFixture {
  readonly disk = new LogImage({ term: 1, vote: 0 }, SNAPSHOT)
  readonly log: RaftLog
  /** The terms of all entries from index 2 on, including compacted ones. */
  readonly all: Term[] = []

  constructor(tailBytesMax: number) {
    this.log = new RaftLog(this.disk.start(1, this.disk), tailBytesMax)
  }

  append(term: Term): void {
    const index = this.log.last + 1
    this.log.append({ index, term, kind: 'command', data: new Uint8Array(4) })
    this.all.push(term)
  }

  persist(): void {
    if (!this.log.hasUnsubmitted) return
    const entries = this.log.takeUnsubmitted()
    this.disk.write({ reset: undefined, entries, hardState: undefined })
    const last = entries.at(-1) as Entry
    this.log.persist(last.index, last.term)
  }

  term(index: Index): Term {
    return index === 1 ? 1 : (this.all[index - 2] ?? 0)
  }
}

type Action = {
  readonly type: 'append' | 'truncate' | 'persist' | 'commit' | 'compact'
  readonly n: number
}

const actions = fc.array(
  fc.record({
    type: fc.constantFrom('append', 'append', 'append', 'truncate', 'persist', 'commit', 'compact'),
    n: fc.nat({ max: 7 })
  }) as fc.Arbitrary<Action>,
  { maxLength: 60 }
)

function act(fixture: LogFixture, { type, n }: Action): void {
  const { log } = fixture
  switch (type) {
    case 'append':
      fixture.append(log.lastTerm + (n > 5 ? n - 5 : 0))
      return
    case 'truncate': {
      const index = log.last - n
      if (index <= log.commit) return
      log.truncate(index)
      fixture.all.length = index - 2
      return
    }
    case 'persist':
      fixture.persist()
      return
    case 'commit':
      log.commitTo(log.commit + n)
      while (log.hasDeliverable) {
        const before = log.delivered
        const entries = log.takeDeliverable(40)
        expect(entries.map((it) => it.term)).toEqual(entries.map((it) => fixture.term(it.index)))
        expect(entries[0]?.index).toBe(before + 1)
      }
      return
    case 'compact': {
      const index = log.delivered - n
      const term = log.term(index)
      if (term === undefined || index <= log.snapshot.index) return
      const snapshot = { index, term, configuration }
      log.compact(snapshot)
      fixture.disk.compact(snapshot)
    }
  }
}

function check({ log, ...fixture }: LogFixture, term: (index: Index) => Term): void {
  expect(log.last).toBe(fixture.all.length + 1)
  expect(log.lastTerm).toBe(term(log.last))
  expect(log.term(log.last + 1)).toBe(undefined)
  expect(log.term(log.snapshot.index - 1)).toBe(undefined)
  for (let index = log.snapshot.index; index <= log.last; index++) {
    expect(log.term(index)).toBe(term(index))
  }
  for (let at = log.snapshot.index; at <= log.last + 1; at++) {
    for (let most = 0; most <= log.lastTerm + 1; most++) {
      let expected = Math.min(at, log.last)
      while (expected >= log.snapshot.index && term(expected) > most) expected--
      assert.equal(log.lastWithTermAtMost(at, most), expected)
    }
  }
}

test('terms, ends and hints agree with an array of all entries', async () => {
  await fc.assert(
    fc.property(actions, fc.constantFrom(0, 60, 1_000), (list, tailBytesMax) => {
      const fixture = new LogFixture(tailBytesMax)
      for (const action of list) act(fixture, action)
      check(fixture, (index) => fixture.term(index))
    }),
    { numRuns: 300 }
  )
})

test('entries are served from the tail or the stable log, a bounded piece at a time', () => {
  const fixture = new LogFixture(60)
  for (let i = 0; i < 10; i++) fixture.append(2)
  fixture.persist()
  fixture.log.commitTo(11)
  while (fixture.log.hasDeliverable) fixture.log.takeDeliverable(1_000)
  fixture.append(3)
  const seen: Index[] = []
  while (seen.length < 11) {
    const from = (seen.at(-1) ?? 1) + 1
    const piece = fixture.log.entries(from, fixture.log.last + 1, 45)
    expect(piece.length).toBeLessThan(12)
    seen.push(...piece.map((entry) => entry.index))
  }
  expect(seen).toEqual([2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12])
})

test('a re-appended entry is durable only with its own batch (ABA)', () => {
  const { log } = new LogFixture(1_000)
  const entry = (index: Index, term: Term): Entry => ({
    index,
    term,
    kind: 'command',
    data: new Uint8Array()
  })
  log.append(entry(2, 2))
  log.append(entry(3, 2))
  log.takeUnsubmitted()
  log.truncate(3)
  log.append(entry(3, 3))
  log.takeUnsubmitted()
  log.truncate(3)
  log.append(entry(3, 2))
  log.takeUnsubmitted()
  log.commitTo(3)
  expect(log.persist(3, 2)).toBe(true)
  expect(log.persisted).toBe(2)
  expect(log.persist(3, 3)).toBe(false)
  expect(log.persisted).toBe(2)
  expect(log.persist(3, 2)).toBe(true)
  expect(log.persisted).toBe(3)
})

test('a reset drops all entries and ignores earlier pending writes', () => {
  const fixture = new LogFixture(1_000)
  for (let i = 0; i < 5; i++) fixture.append(2)
  fixture.log.takeUnsubmitted()
  fixture.log.reset({ index: 4, term: 3, configuration })
  expect(fixture.log.term(5)).toBe(undefined)
  fixture.log.persist(6, 2)
  expect([
    fixture.log.persisted,
    fixture.log.last,
    fixture.log.commit,
    fixture.log.lastTerm
  ]).toEqual([4, 4, 4, 3])
  expect(fixture.log.hasUnsubmitted).toBe(false)
})

test('truncating committed or compacting undelivered entries throws', () => {
  const fixture = new LogFixture(1_000)
  for (let i = 0; i < 3; i++) fixture.append(2)
  fixture.log.commitTo(3)
  expect(() => fixture.log.truncate(3)).toThrow(AssertionError)
  expect(() => fixture.log.compact({ index: 3, term: 2, configuration })).toThrow(AssertionError)
})
