import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { covers, UNKNOWN_INDEX, UNKNOWN_LOSS } from '../../../../../src/core/raft/loss.ts'
import { EntriesDamaged, LogCorrupt } from '../../../../../src/core/storage/errors.ts'
import {
  coverHoles,
  entriesForHole,
  fillHole,
  holeQueries
} from '../../../../../src/core/storage/log/holes.ts'
import { type NodeLog, openLog, readLog } from '../../../../../src/core/storage/log/log.ts'
import { RecordKind } from '../../../../../src/core/storage/log/log-records.ts'
import { scaled } from '../../../../scale.ts'
import { type StoredRecord, syncedRecords } from '../../../../support/simulation/disk-state.ts'
import {
  entries,
  entry,
  LogHarness,
  snapshotAt,
  texts
} from '../../../../support/storage/log-harness.ts'
import {
  describeLog,
  type ModelState,
  type Operation,
  perform
} from '../../../../support/storage/log-model.ts'

/** Random records of all kinds, in several segments. The last batch changes nothing. */
function randomLog(seed: number, steps = 40): LogHarness {
  const harness = new LogHarness(`damage ${seed}`, 1_200)
  const state: ModelState = []
  const random = harness.sim.random.fork('work')
  for (let step = 0; step < steps; step++) {
    const group = 1 + random.below(3)
    const append = { type: 'append', group, count: 1 + random.below(3), size: 20 } as const
    const operations: readonly Operation[] = [
      { ...append, back: random.below(4), nextTerm: true },
      { ...append, back: 0, nextTerm: false },
      { ...append, back: 0, nextTerm: false },
      { type: 'hard-state', group, vote: 1 + random.below(3) },
      { type: 'compact', group, keep: 6 },
      { type: 'move', group, bytes: 1_500, bytesMax: 300 },
      { type: random.below(2) === 0 ? 'bury' : 'reset', group, ahead: 1 }
    ]
    perform(state, harness.log, operations[random.below(step % 5 === 0 ? 7 : 6)] as Operation)
    // Raft writes a new term in the same batch as its first entry.
    for (const one of state) {
      const term = one.entries.at(-1)?.term ?? one.snapshot[1]
      if (term <= one.hardState[0]) continue
      one.hardState = [term, 0]
      harness.log.setHardState(one.group, { term, vote: 0 })
    }
    if (random.below(12) === 0) harness.log.checkpoint(true)
    if (random.below(2) === 0) harness.commit()
  }
  harness.commit()
  harness.log.touch()
  harness.commit()
  return harness
}

test('any flipped bit of any record is corrected', () => {
  const { disk } = randomLog(1)
  const log = readLog(disk, 0)
  const before = describeLog(log)
  const kinds = new Set(syncedRecords({ disk }).map(({ header }) => header.kind))
  expect(kinds.size).toBeGreaterThanOrEqual(5)
  for (const name of disk.list()) {
    for (let bit = 0; bit < disk.size(name) * 8; bit += scaled(13, 1)) {
      disk.flipBit(name, bit)
      const read = readLog(disk, 0)
      expect(describeLog(read), `bit ${bit} of ${name}`).toBe(before)
      expect(read.damage).toMatchObject({ losses: new Map(), refusal: undefined })
      expect(read.damage.findings).toHaveLength(1)
      disk.flipBit(name, bit)
    }
  }
})

test('a flipped bit is also corrected in the record after a gap', () => {
  const { disk } = randomLog(1)
  const records = syncedRecords({ disk })
  const at = records.findIndex(({ header, offset }) => header.sequence > 2 && offset > 0)
  const lost = records[at - 1] as StoredRecord
  const { name, offset, header } = records[at] as StoredRecord
  disk.spoil(name, lost.offset, new Uint8Array(lost.header.length))
  const before = describeLog(readLog(disk, 0))
  for (let bit = 8 * offset; bit < 8 * (offset + header.length); bit += scaled(3, 1)) {
    disk.flipBit(name, bit)
    const read = readLog(disk, 0)
    expect(read.damage.findings.join(), `bit ${bit}`).toContain(`${header.sequence} was corrected`)
    expect(describeLog(read)).toBe(before)
    disk.flipBit(name, bit)
  }
})

const layoutOf = (log: NodeLog, group: number) => log.layoutOf(group) ?? expect.fail('no replica')

/** What a damaged log has is true, and what it lacks is in its losses. */
function expectTruthful(damaged: NodeLog, original: NodeLog): void {
  for (const { group, replica, start } of original.groups()) {
    const layout = damaged.layoutOf(group)
    if (layout?.replica !== replica) {
      expect(replica === 0 && layout === undefined ? true : damaged.damage.mayHideReplicas).toBe(
        true
      )
      continue
    }
    const loss = damaged.damage.losses.get(group)
    if (!loss?.isTermLost) expect(layout.hardState).toEqual(start.hardState)
    if (loss?.lastIndex === UNKNOWN_INDEX) continue
    const truth = layoutOf(original, group)
    expect(layout.last).toBe(truth.last)
    if (loss === undefined) expect(layout.holes()).toEqual([])
    else expect(loss.lastTerm).toBeGreaterThanOrEqual(truth.termAt(truth.last) ?? 0)
    const from = Math.max(layout.snapshot.index, truth.snapshot.index) + 1
    for (let at = from; at <= truth.last; at++) {
      if (layout.termAt(at) === undefined) continue
      expect(layout.termAt(at)).toBe(truth.termAt(at))
      expect(texts(damaged, group, at, at + 1)).toEqual(texts(original, group, at, at + 1))
    }
  }
}

test('a damaged log claims nothing false, and knows what it may have lost', async () => {
  const range = fc.record({ at: fc.nat(), length: fc.constantFrom(2, 9, 40, 150, 512) })
  const counts = { holes: 0, lostTerms: 0 }
  const ranges = fc.array(range, { minLength: 1, maxLength: 3 })
  const property = fc.property(fc.nat(), ranges, (seed, all) => {
    const harness = randomLog(seed)
    const copy = randomLog(seed)
    copy.reopen()
    const random = seededRandom(`${seed}`)
    const records = syncedRecords(harness)
    for (const { at, length } of all) {
      const { name, offset, header } = records[at % records.length] as StoredRecord
      const last = records.findLast((one) => one.name === name) as StoredRecord
      const from = offset + random.below(header.length)
      const bytes = random.bytes(Math.min(length, last.offset + last.header.length - from))
      harness.disk.spoil(name, from, seed % 2 === 0 ? bytes : bytes.fill(0))
    }
    const damaged = readLog(harness.disk, 0)
    if (damaged.damage.refusal !== undefined) return
    expectTruthful(damaged, copy.log)
    for (const loss of damaged.damage.losses.values())
      counts[loss.isTermLost ? 'lostTerms' : 'holes']++
    // The next start finds the same damage, and the records that this one has added.
    harness.reopen()
    harness.log.checkpoint(true)
    for (const { group, replica, start } of harness.log.groups()) {
      const term = start.hardState.term + 1
      if (replica !== 0) harness.log.append(group, entries(start.lastIndex + 1, 1, term))
    }
    harness.commit()
    expect(readLog(harness.disk, 0).damage.refusal).toBeUndefined()
  })
  await fc.assert(property, { numRuns: scaled(300, 5_000) })
  expect(Math.min(counts.holes, counts.lostTerms)).toBeGreaterThan(20)
})

/** Group 1 has the entries 2 to 9 of term 2, one per record. Group 2 is idle. */
function sampleLog(): LogHarness {
  const harness = new LogHarness('sample')
  for (const group of [1, 2]) harness.log.create(group, 1, snapshotAt(1, 1), { term: 2, vote: 1 })
  for (let index = 2; index < 10; index++) {
    harness.log.append(1, [entry(index, 2)])
    harness.commit()
  }
  harness.log.touch()
  harness.commit()
  return harness
}

const entryRecords = (harness: LogHarness): readonly StoredRecord[] =>
  syncedRecords(harness).filter(({ header }) => header.kind === RecordKind.entries)

/** Reopens the sample with damage in the data of these entries. */
function withDamagedEntries(...indexes: readonly number[]): LogHarness {
  const harness = sampleLog()
  const records = entryRecords(harness)
  for (const index of indexes) {
    const { name, offset, header } = records[index - 2] as StoredRecord
    harness.disk.spoil(name, offset + header.length - 4, new Uint8Array(4))
  }
  harness.reopen()
  return harness
}

test.each([5, 9])('damage in the data of entry %i costs only that entry', (index) => {
  const { log } = withDamagedEntries(index)
  expect([...log.damage.losses]).toEqual([[1, { isTermLost: false, lastIndex: 9, lastTerm: 2 }]])
  expect(layoutOf(log, 1).holes()).toEqual([{ from: index, to: index + 1 }])
  expect(log.group(1).start.lastIndex).toBe(index - 1)
})

test('a checkpoint shows that a gap has changed nothing else', () => {
  for (const hasCheckpoint of [false, true]) {
    const harness = sampleLog()
    if (hasCheckpoint) harness.log.checkpoint()
    harness.commit()
    const { name, offset } = entryRecords(harness)[3] as StoredRecord
    harness.disk.spoil(name, offset, new Uint8Array(100))
    harness.reopen()
    const { losses } = harness.log.damage
    expect(covers(losses.get(2), 1_000, 1_000)).toBe(hasCheckpoint)
    expect(losses.get(1)).toEqual({ isTermLost: false, lastIndex: 9, lastTerm: 2 })
  }
})

const unknownLoss = (lastTerm: number) => ({ ...UNKNOWN_LOSS, lastTerm })

test('unreadable pages are a gap, and never a torn write', () => {
  const harness = new LogHarness('unreadable', 100_000)
  harness.log.create(1, 1, snapshotAt(1, 1), { term: 1, vote: 0 })
  for (let index = 2; index < 200; index++) {
    harness.log.append(1, [entry(index, 1)])
    harness.commit()
  }
  const [name = ''] = harness.disk.list()
  harness.disk.corrupt(name, 5_000, 5_001)
  harness.reopen()
  expect(layoutOf(harness.log, 1).holes()).toHaveLength(1)
  harness.disk.corrupt(name, harness.disk.size(name) - 1, harness.disk.size(name))
  expect(openLog(harness.disk).damage.losses.get(1)).toEqual(unknownLoss(1))
})

test.each([2, 30, 200])('a log whose last %i synced bytes are damaged goes on', (length) => {
  const harness = sampleLog()
  const { disk, log } = harness
  const [name = ''] = disk.list()
  const options = { syncedSequence: log.durableSequence }
  disk.spoil(name, disk.size(name) - length, new Uint8Array(length).fill(0xa5))
  harness.log = openLog(disk, options)
  expect([...harness.log.damage.losses]).toEqual([1, 2].map((id) => [id, unknownLoss(2)]))
  // Peers refuse a node whose sequence has decreased.
  expect(harness.log.durableSequence).toBeGreaterThanOrEqual(options.syncedSequence)
  const { lastIndex } = harness.log.group(1).start
  harness.log.append(1, [entry(lastIndex + 1, 3)])
  harness.commit()
  const reopened = openLog(disk, options)
  expect(reopened.durableSequence).toBe(harness.log.durableSequence)
  expect(layoutOf(reopened, 1).termAt(lastIndex + 1)).toBe(3)
})

test('a log without any intact record is refused', () => {
  const { disk } = sampleLog()
  const [name = ''] = disk.list()
  disk.spoil(name, 0, new Uint8Array(disk.size(name)))
  expect(() => openLog(disk, { syncedSequence: 1 })).toThrow(/end of the log is unreadable/)
})

test('a log that lacks its synced end is refused and left as it is', () => {
  const { disk, log } = sampleLog()
  const [name = ''] = disk.list()
  disk.truncateAtRest(name, disk.size(name) - 30)
  const before = disk.image()
  const open = () => openLog(disk, { syncedSequence: log.durableSequence })
  expect(open).toThrow(LogCorrupt)
  expect(open).toThrow(/had already been synced.*Keep this data directory/)
  expect(disk.image()).toEqual(before)
})

test('a state covers a hole only if the later entries follow it', () => {
  const covered = (index: number, term: number): boolean => {
    const { log } = withDamagedEntries(5)
    coverHoles(log, 1, snapshotAt(index, term))
    return log.group(1).start.lastIndex === 9
  }
  expect([covered(4, 2), covered(5, 2), covered(7, 2)]).toEqual([false, true, true])
  expect([covered(5, 3), covered(7, 3), covered(7, 1)]).toEqual([false, false, false])
})

test('entries of a later term outlast a covered hole, also after a further election', () => {
  const { log } = withDamagedEntries(5)
  log.setHardState(1, { term: 8, vote: 0 })
  coverHoles(log, 1, snapshotAt(5, 1))
  expect(log.group(1).start).toMatchObject({ snapshot: { index: 5 }, lastIndex: 9 })
})

const queriesOf = (log: NodeLog) => holeQueries(layoutOf(log, 1), log.damage.losses.get(1))

function fill(log: NodeLog, source: NodeLog): void {
  for (const hole of queriesOf(log)) fillHole(log, 1, entriesForHole(source, 1, hole))
}

test('logs with different holes fill each other for good', () => {
  const harnesses = [withDamagedEntries(3, 4, 7), withDamagedEntries(5, 8, 9)] as const
  fill(harnesses[0].log, harnesses[1].log)
  fill(harnesses[1].log, harnesses[0].log)
  for (const harness of harnesses) {
    harness.commit()
    harness.crash()
    expect(describeLog(harness.log)).toBe(describeLog(sampleLog().log))
  }
})

test('a hole at the end is not filled if its entries may be of a later term', () => {
  const layout = layoutOf(withDamagedEntries(9).log, 1)
  expect(holeQueries(layout, { isTermLost: false, lastIndex: 9, lastTerm: 3 })).toEqual([])
})

test.each([5, 9])('a hole at %i is not filled from a log that has other entries there', (index) => {
  const { log } = withDamagedEntries(index)
  const other = sampleLog().log
  other.append(1, entries(4, 6, 3))
  const [hole] = queriesOf(log)
  expect(hole && entriesForHole(other, 1, hole)).toEqual([])
})

test('an open log reports a record that is damaged later', () => {
  const harness = sampleLog()
  const { name, offset } = entryRecords(harness)[3] as StoredRecord
  harness.disk.flipBit(name, 8 * (offset + 40))
  expect(() => texts(harness.log, 1, 2, 10)).toThrow(EntriesDamaged)
})

test('checkpoints take a small share of a log with many groups', () => {
  const harness = new LogHarness('budget', 1 << 24)
  for (let group = 0; group < 1_000; group++)
    harness.log.create(group, 1, snapshotAt(1, 1), { term: 1, vote: 0 })
  const written = Array.from({ length: 100 }, (_, i) => {
    harness.log.append(1, [entry(i + 2, 1)])
    harness.commit()
    return harness.log.checkpoint()
  })
  expect(written.filter(Boolean).length).toBeGreaterThan(2)
  expect(written.filter(Boolean).length).toBeLessThan(12)
  harness.log.checkpoint(true)
  harness.log.touch()
  expect(harness.log.checkpoint(true)).toBe(false)
})
