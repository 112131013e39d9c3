import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { encodeConfiguration } from '../../../../../src/core/raft/codec.ts'
import { LogCorrupt } from '../../../../../src/core/storage/errors.ts'
import {
  checksum,
  RecordKind,
  RecordReader
} from '../../../../../src/core/storage/log/log-records.ts'
import { segmentName } from '../../../../../src/core/storage/log/log-segments.ts'
import {
  entries,
  entry,
  LogHarness,
  snapshotAt,
  texts
} from '../../../../support/storage/log-harness.ts'
import { describeLog } from '../../../../support/storage/log-model.ts'

// Moving live entries to the end of the log frees old segments and never changes an entry.

const HARD_STATE = { term: 1, vote: 0 }
const CHANGE = encodeConfiguration({ members: [{ replica: 20, node: 'b', voter: true }] })

/** Builds a log in which group 2 pins segment 1 while group 1 writes `more` entries. */
function pinnedLog(more: number, segmentBytes = 2048): LogHarness {
  const harness = new LogHarness('held', segmentBytes)
  harness.log.create(1, 10, snapshotAt(1, 1), HARD_STATE)
  harness.log.create(2, 20, snapshotAt(1, 1), HARD_STATE)
  harness.log.append(2, entries(2, 3, 1))
  harness.log.append(2, [{ index: 5, term: 2, kind: 'configuration', data: CHANGE }])
  harness.log.append(2, entries(6, 2, 3))
  harness.log.setHardState(2, { term: 9, vote: 0 })
  churn(harness, 2, more)
  return harness
}

/** Appends and compacts entries of group 1, one batch per entry. */
function churn(harness: LogHarness, from: number, more: number): void {
  for (let index = from; index < from + more; index++) {
    harness.log.append(1, entries(index, 1, 1))
    harness.log.compact(1, snapshotAt(index, 1))
    harness.commit()
  }
}

function kindsIn(harness: LogHarness): number[] {
  return harness.disk.list().flatMap((file) => {
    const reader = new RecordReader(harness.disk.read(file, 0, harness.disk.size(file)))
    const kinds: number[] = []
    for (let at = 0; at < reader.bytes.length;) {
      const header = reader.at(at)
      if (header === undefined) throw new Error(`no record at ${at} of ${file}`)
      kinds.push(header.kind)
      at += header.length
    }
    return kinds
  })
}

test('moved entries free their segments and survive a crash', () => {
  const harness = pinnedLog(100)
  expect(harness.disk.list()[0]).toBe(segmentName(1))
  const before = describeLog(harness.log)
  expect(harness.log.moveOldest(0, 10_000)).toBeGreaterThan(200)
  expect(describeLog(harness.log)).toBe(before)
  harness.commit()
  expect(harness.disk.list()).toHaveLength(1)
  expect(kindsIn(harness)).toContain(RecordKind.moved)
  harness.crash()
  expect(describeLog(harness.log)).toBe(before)
})

test('no entry is moved unless the disk has room for all of its segment', () => {
  const liveBytes = pinnedLog(100).log.moveOldest(0, 10_000)
  const { log } = pinnedLog(100)
  expect(log.moveOldest(0, 1, liveBytes - 1)).toBe(0)
  expect(log.moveOldest(0, 10_000, liveBytes)).toBe(liveBytes)
})

test('moved entries may be stored after entries with higher indexes', () => {
  const harness = pinnedLog(50)
  harness.log.append(2, entries(8, 3, 4))
  churn(harness, 52, 50)
  const before = describeLog(harness.log)
  // Only the oldest segment is emptied, so entries 8 to 10 do not move.
  harness.log.moveOldest(0, 10_000)
  harness.commit()
  expect(harness.disk.list()[0]).not.toBe(segmentName(1))
  expect(harness.disk.list().length).toBeGreaterThan(1)
  harness.crash()
  expect(describeLog(harness.log)).toBe(before)
  expect(texts(harness.log, 2, 6, 9)).toEqual(['entry 6 of 3', 'entry 7 of 3', 'entry 8 of 4'])
  churn(harness, 102, 20)
  while (harness.log.moveOldest(0, 10_000) > 0) harness.commit()
  harness.crash()
  expect(JSON.parse(describeLog(harness.log))[1]).toEqual(JSON.parse(before)[1])
})

test('a truncation after a move survives a crash', () => {
  const harness = pinnedLog(100)
  harness.log.moveOldest(0, 10_000)
  harness.log.append(2, [entry(4, 5)])
  const check = (): void => {
    expect(texts(harness.log, 2, 2, 5)).toEqual(['entry 2 of 1', 'entry 3 of 1', 'entry 4 of 5'])
    const { lastIndex, configurations, termRuns } = harness.log.groups()[1]?.start ?? {}
    expect({ lastIndex, configurations, termRuns }).toEqual({
      lastIndex: 4,
      configurations: [],
      termRuns: [
        [2, 1],
        [4, 5]
      ]
    })
  }
  check()
  harness.commit()
  expect(harness.disk.list()).toHaveLength(1)
  harness.crash()
  check()
})

test('a compaction between two moves drops moved entries', () => {
  const harness = pinnedLog(100)
  harness.log.moveOldest(0, 10_000)
  churn(harness, 102, 100)
  harness.log.compact(2, snapshotAt(5, 2))
  harness.log.moveOldest(0, 10_000)
  harness.commit()
  expect(harness.disk.list()).toHaveLength(1)
  harness.crash()
  expect(harness.log.groups()[1]?.start.termRuns).toEqual([[6, 3]])
  expect(texts(harness.log, 2, 6, 8)).toEqual(['entry 6 of 3', 'entry 7 of 3'])
})

test('overwriting all live entries frees their segment', () => {
  const harness = pinnedLog(100)
  harness.log.compact(2, snapshotAt(3, 1))
  harness.log.append(2, [entry(4, 10)])
  harness.commit()
  expect(harness.disk.list()).toHaveLength(1)
  expect(harness.log.moveOldest(0, 10_000)).toBe(0)
  harness.crash()
  expect(texts(harness.log, 2, 4, 5)).toEqual(['entry 4 of 10'])
})

test('one call moves about bytesMax', () => {
  const harness = new LogHarness('bounded', 100_000)
  harness.log.create(1, 10, snapshotAt(1, 1), HARD_STATE)
  harness.log.create(2, 20, snapshotAt(1, 1), HARD_STATE)
  for (let index = 2; index < 402; index++) {
    harness.log.append(2, [entry(index, 1, `${index}`.padEnd(1000, '.'))])
  }
  harness.commit()
  for (let index = 2; index < 900; index++) {
    harness.log.append(1, [entry(index, 1, 'x'.repeat(1000))])
    harness.log.compact(1, snapshotAt(index, 1))
    harness.commit()
  }
  const before = describeLog(harness.log)
  const calls: number[] = []
  for (let moved = harness.log.moveOldest(0, 100_000); moved > 0;) {
    calls.push(moved)
    harness.commit()
    moved = harness.log.moveOldest(0, 100_000)
  }
  expect(calls.length).toBeGreaterThan(3)
  expect(Math.max(...calls)).toBeLessThan(100_000 + 2 * 64 * 1024)
  expect(harness.disk.list()[0]).not.toBe(segmentName(1))
  harness.crash()
  expect(describeLog(harness.log)).toBe(before)
})

test('nothing is moved if the old segments are mostly live', () => {
  const harness = new LogHarness('needed', 2048)
  harness.log.create(1, 10, snapshotAt(1, 1), HARD_STATE)
  for (let index = 2; index < 200; index++) {
    harness.log.append(1, entries(index, 1, 1))
    harness.commit()
  }
  const bytes = harness.log.bytes
  expect(harness.log.moveOldest(0, 10_000)).toBe(0)
  harness.log.compact(1, snapshotAt(20, 1))
  harness.commit()
  expect(harness.log.moveOldest(0, 10_000)).toBe(0)
  expect(harness.log.bytes).toBeLessThan(bytes + 200)
})

test('a batch of moves truncated at any byte loses nothing', () => {
  const before = describeLog(pinnedLog(100).log)
  const moved = (): { harness: LogHarness; file: string; start: number; end: number } => {
    const harness = pinnedLog(100)
    const file = harness.disk.list().at(-1) ?? ''
    const start = harness.disk.size(file)
    harness.log.moveOldest(0, 10_000)
    harness.log.commit(() => {})
    return { harness, file, start, end: harness.disk.size(file) }
  }
  const { start, end } = moved()
  expect(end - start).toBeGreaterThan(150)
  for (let size = start; size < end; size++) {
    const { harness, file } = moved()
    harness.disk.truncate(file, size)
    harness.reopen()
    expect(describeLog(harness.log)).toBe(before)
    harness.log.moveOldest(0, 10_000)
    harness.commit()
    expect(harness.disk.list()).toHaveLength(1)
    harness.crash()
    expect(describeLog(harness.log)).toBe(before)
  }
})

test('a moved entry that differs from its original is refused', () => {
  for (const [at, what] of [
    [HEADER_AND_COUNT, 'term'],
    [HEADER_AND_COUNT + 8, 'kind'],
    [HEADER_AND_COUNT + 13, 'data']
  ] as const) {
    const harness = pinnedLog(100)
    const file = harness.disk.list().at(-1) ?? ''
    const start = harness.disk.size(file)
    harness.log.moveOldest(0, 10_000)
    harness.log.commit(() => {})
    const bytes = harness.disk.read(file, 0, harness.disk.size(file))
    const record = bytes.subarray(start)
    record[at] = (record[at] as number) ^ 2
    new DataView(record.buffer, record.byteOffset).setUint32(4, checksum(record.subarray(8)), true)
    harness.disk.replace(file, bytes)
    expect(() => harness.reopen(), what).toThrow(LogCorrupt)
    expect(() => harness.reopen(), what).toThrow('the two copies of entry 2 differ')
  }
})
/** The offset of a record's first entry: after the header, first index and count. */
const HEADER_AND_COUNT = 36 + 12

test('a log that lacks a segment with unmoved entries has lost them', () => {
  const harness = pinnedLog(50)
  harness.log.append(2, entries(8, 3, 4))
  churn(harness, 52, 50)
  harness.log.moveOldest(0, 10_000)
  harness.commit()
  harness.disk.remove(harness.disk.list()[0] ?? '')
  harness.reopen()
  expect(harness.log.damage.losses.size).toBeGreaterThan(0)
})

interface Work {
  readonly type: 'hold' | 'overwrite' | 'go-on' | 'move' | 'compact' | 'commit' | 'crash' | 'kill'
  readonly group: number
  readonly count: number
}

const work: fc.Arbitrary<Work> = fc.record({
  type: fc.oneof(
    { weight: 3, arbitrary: fc.constantFrom('hold', 'overwrite', 'commit') },
    { weight: 6, arbitrary: fc.constantFrom('go-on', 'move') },
    { weight: 1, arbitrary: fc.constantFrom('compact', 'crash', 'kill') }
  ),
  group: fc.integer({ min: 2, max: 4 }),
  count: fc.integer({ min: 1, max: 12 })
})

/** Models the live entries of groups 2 to 4. Group 1 only fills segments. */
class Model {
  readonly harness: LogHarness
  readonly groups = new Map<number, { snapshot: number; texts: string[]; terms: number[] }>()
  #nextIndex = 2
  #term = 1
  moved = 0

  constructor(seed: number) {
    this.harness = new LogHarness(`moved ${seed}`, 1024)
    for (let group = 1; group < 5; group++) {
      this.harness.log.create(group, group, snapshotAt(1, 1), HARD_STATE)
      this.groups.set(group, { snapshot: 1, texts: [], terms: [] })
    }
    this.harness.commit()
  }

  do({ type, group, count }: Work): void {
    const { harness } = this
    if (type === 'go-on') {
      churn(harness, this.#nextIndex, count)
      this.#nextIndex += count
    } else if (type === 'move') {
      this.moved += harness.log.moveOldest(0, count * 100)
      // Leave some moves unsynced for the next power cut.
      if (count % 2 === 0) harness.log.commit(() => {})
      else harness.commit()
    } else if (type === 'commit') harness.commit()
    else if (type === 'crash' || type === 'kill') {
      harness[type]()
      this.check()
    } else this.#change(type, group, count)
  }

  #change(type: 'hold' | 'overwrite' | 'compact', group: number, count: number): void {
    const { log } = this.harness
    const model = this.groups.get(group)
    if (model === undefined) return
    if (type === 'compact') {
      const dropped = Math.min(count, model.texts.length)
      if (dropped === 0) return
      model.snapshot += dropped
      const term = model.terms[dropped - 1] ?? 0
      model.texts.splice(0, dropped)
      model.terms.splice(0, dropped)
      log.compact(group, snapshotAt(model.snapshot, term))
    } else {
      const kept = type === 'hold' ? model.texts.length : Math.max(0, model.texts.length - count)
      model.texts.length = kept
      model.terms.length = kept
      const term = ++this.#term
      const fresh = entries(model.snapshot + kept + 1, 1 + (count % 3), term)
      log.append(group, fresh)
      for (const { index } of fresh) {
        model.texts.push(`entry ${index} of ${term}`)
        model.terms.push(term)
      }
    }
    this.harness.commit()
  }

  check(): void {
    for (const { group, start } of this.harness.log.groups()) {
      const model = this.groups.get(group)
      if (group === 1 || model === undefined) continue
      const { texts: known, snapshot } = model
      expect([start.snapshot.index, start.lastIndex]).toEqual([snapshot, snapshot + known.length])
      if (known.length === 0) continue
      expect(texts(this.harness.log, group, snapshot + 1, snapshot + known.length + 1)).toEqual(
        known
      )
    }
  }
}

test('power cuts between moves lose and change nothing', async () => {
  let moved = 0
  await fc.assert(
    fc.property(fc.nat(), fc.array(work, { minLength: 20, maxLength: 120 }), (seed, works) => {
      const model = new Model(seed)
      for (const one of works) model.do(one)
      model.do({ type: 'crash', group: 2, count: 1 })
      model.do({ type: 'kill', group: 2, count: 1 })
      moved += model.moved
    }),
    { numRuns: 150 }
  )
  // Checks that the test moves entries at all. A typical run moves about 95,000 bytes.
  expect(moved).toBeGreaterThan(30_000)
})
