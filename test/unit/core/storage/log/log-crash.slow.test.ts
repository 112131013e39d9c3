import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { LogCorrupt } from '../../../../../src/core/storage/errors.ts'
import { readLog } from '../../../../../src/core/storage/log/log.ts'
import {
  checksum,
  RECORD_VERSION,
  RecordReader
} from '../../../../../src/core/storage/log/log-records.ts'
import { segmentName } from '../../../../../src/core/storage/log/log-segments.ts'
import { entries, LogHarness, snapshotAt } from '../../../../support/storage/log-harness.ts'
import {
  describeLog,
  describeModel,
  type ModelState,
  type Operation,
  perform
} from '../../../../support/storage/log-model.ts'

type Step =
  | Operation
  | { type: 'commit' }
  | { type: 'wait'; ms: number }
  | { type: 'crash' }
  | { type: 'kill' }

const group = fc.integer({ min: 1, max: 3 })
const operation: fc.Arbitrary<Operation> = fc.oneof(
  {
    weight: 8,
    arbitrary: fc.record({
      type: fc.constant('append' as const),
      group,
      back: fc.constantFrom(0, 0, 0, 1, 2, 5),
      count: fc.integer({ min: 1, max: 4 }),
      size: fc.constantFrom(0, 10, 200, 700),
      nextTerm: fc.boolean()
    })
  },
  {
    weight: 2,
    arbitrary: fc.record({ type: fc.constant('hard-state' as const), group, vote: group })
  },
  {
    weight: 3,
    arbitrary: fc.record({ type: fc.constant('compact' as const), group, keep: fc.nat({ max: 4 }) })
  },
  { weight: 1, arbitrary: fc.record({ type: fc.constant('reset' as const), group, ahead: group }) },
  {
    weight: 4,
    arbitrary: fc.record({
      type: fc.constant('move' as const),
      group,
      bytes: fc.constantFrom(0, 2_000, 5_000),
      bytesMax: fc.constantFrom(1, 300, 10_000)
    })
  },
  { weight: 1, arbitrary: fc.record({ type: fc.constant('bury' as const), group }) }
)
const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 15, arbitrary: operation },
  { weight: 6, arbitrary: fc.constant({ type: 'commit' as const }) },
  {
    weight: 4,
    arbitrary: fc.record({ type: fc.constant('wait' as const), ms: fc.constantFrom(0.5, 1, 2, 20) })
  },
  { weight: 2, arbitrary: fc.constant({ type: 'crash' as const }) },
  { weight: 2, arbitrary: fc.constant({ type: 'kill' as const }) }
)

/** Runs steps against the log and a model that remembers every state since the last crash. */
class Run {
  readonly harness: LogHarness
  state: ModelState = []
  /** The model after each operation, starting with the state after the last crash. */
  history: string[] = [describeModel([])]
  states: ModelState[] = [[]]
  /** The last index in `history` that the log reported as durable. */
  durable = 0

  constructor(seed: number) {
    this.harness = new LogHarness(`log-crash ${seed}`, 2048)
  }

  step(step: Step): void {
    if (step.type === 'wait') this.harness.run(step.ms)
    else if (step.type === 'commit') this.#commit()
    else if (step.type === 'crash') this.crash()
    else if (step.type === 'kill') this.#kill()
    else {
      perform(this.state, this.harness.log, step)
      this.states.push(structuredClone(this.state))
      this.history.push(describeModel(this.state))
    }
  }

  #commit(): void {
    const upTo = this.history.length - 1
    const { log } = this.harness
    log.commit((fault) => {
      expect(fault).toBeUndefined()
      expect(log).toBe(this.harness.log)
      this.durable = Math.max(this.durable, upTo)
    })
  }

  /** Cuts the power and checks that all commits and a prefix of the rest survive. */
  crash(): void {
    this.harness.crash()
    this.#check()
  }

  /** Whatever the log recovers must be durable, since Raft acknowledges it without a sync. */
  #kill(): void {
    this.harness.kill()
    this.#check()
  }

  #check(): void {
    const found = describeLog(this.harness.log)
    const kept = this.history.lastIndexOf(found)
    expect(kept, `the recovered log lost or invented records: ${found}`).toBeGreaterThanOrEqual(
      this.durable
    )
    this.state = structuredClone(this.states[kept] ?? [])
    this.states = [this.states[kept] ?? []]
    this.history = [found]
    this.durable = 0
  }
}

test('a power cut keeps all committed records and a prefix of the rest', async () => {
  await fc.assert(
    fc.property(fc.nat(), fc.array(step, { minLength: 10, maxLength: 120 }), (seed, steps) => {
      const run = new Run(seed)
      for (const each of steps) run.step(each)
      const expected = JSON.parse(describeModel(run.state)) as { hardState: unknown }[]
      const live = JSON.parse(describeLog(run.harness.log)) as { hardState: unknown }[]
      // Only recovery raises a hard state whose term is lower than that of the entries.
      const strip = (groups: { hardState: unknown }[]) =>
        groups.map((one) => ({ ...one, hardState: 0 }))
      expect(strip(live)).toEqual(strip(expected))
      run.crash()
      run.step({ type: 'commit' })
      run.harness.run(1000)
      run.crash()
    }),
    { numRuns: 300 }
  )
})

/** Builds a log of several batches and segments. The last batch has three entry records. */
function sampleLog(segmentBytes = 250): { harness: LogHarness; history: string[] } {
  const harness = new LogHarness('bits', segmentBytes)
  const { log } = harness
  log.create(1, 1, snapshotAt(1, 1), { term: 1, vote: 0 })
  harness.commit()
  for (let index = 2; index < 8; index++) {
    log.append(1, entries(index, 1, 1))
    harness.commit()
  }
  const history: string[] = []
  for (let index = 8; index < 11; index++) {
    history.push(describeLog(log))
    log.append(1, entries(index, 1, 1))
  }
  harness.commit()
  history.push(describeLog(log))
  return { harness, history }
}

interface RecordAt {
  file: string
  offset: number
  length: number
  batch: number
}

/** The position and batch of every record in the log. */
function layout(harness: LogHarness): RecordAt[] {
  return harness.disk.list().flatMap((file) => {
    const bytes = harness.disk.read(file, 0, harness.disk.size(file))
    const reader = new RecordReader(bytes)
    const records: RecordAt[] = []
    for (let offset = 0; offset < bytes.length;) {
      const header = reader.at(offset)
      if (header === undefined) throw new Error(`no record at ${offset} of ${file}`)
      records.push({ file, offset, length: header.length, batch: header.batch })
      offset += header.length
    }
    return records
  })
}

/** The log must report damage, and still know that it had reached entry 10. */
function expectDamageFound({ disk }: LogHarness, where?: string): void {
  const log = readLog(disk, 0)
  const { findings, losses } = log.damage
  expect(findings.length + losses.size, where).toBeGreaterThan(0)
  expect(log.layoutOf(1)?.last, where).toBe(10)
}

/** In the newest batch a changed byte looks like a torn write. In older batches it is damage. */
test.each([
  { segmentBytes: 250, inNewest: 4, where: 'after a checkpoint' },
  { segmentBytes: 300, inNewest: 3, where: 'within a segment' }
])('a changed byte is taken for a torn write only in the newest batch ($where)', (shape) => {
  const { segmentBytes, inNewest } = shape
  const records = layout(sampleLog(segmentBytes).harness)
  const newest = records.at(-1)?.batch ?? 0
  expect(records.filter(({ batch }) => batch === newest)).toHaveLength(inNewest)
  expect(new Set(records.map(({ file }) => file)).size).toBeGreaterThan(1)
  let damaged = 0
  let truncated = 0
  for (const [number, record] of records.entries()) {
    for (let byte = record.offset; byte < record.offset + record.length; byte++) {
      const { harness, history } = sampleLog(segmentBytes)
      for (const bit of [0, 3, 7]) harness.disk.flipBit(record.file, byte * 8 + bit)
      if (record.batch < newest) {
        expectDamageFound(harness, `byte ${byte} of ${record.file}`)
        damaged++
        continue
      }
      harness.reopen()
      const kept = Math.max(0, number - (records.length - 3))
      expect(describeLog(harness.log), `byte ${byte} of ${record.file}`).toBe(history[kept])
      truncated++
    }
  }
  expect(damaged).toBeGreaterThan(500)
  expect(truncated).toBeGreaterThan(150)
})

/** Overwrites record `to` with record `from`, up to the shorter length. */
function overwrite({ disk }: LogHarness, to: RecordAt, from: RecordAt): void {
  const bytes = disk.read(from.file, from.offset, Math.min(from.length, to.length))
  const before = disk.read(to.file, to.offset, bytes.length)
  for (const [i, byte] of bytes.entries()) {
    for (let bit = 0; bit < 8; bit++) {
      if (((byte ^ (before[i] ?? 0)) >> bit) & 1) disk.flipBit(to.file, (to.offset + i) * 8 + bit)
    }
  }
}

/** An unwritten sector can show an older record. That is damage except in the newest batch. */
test.each([250, 300])('a stale record is detected (segments of %i bytes)', (segmentBytes) => {
  const records = layout(sampleLog(segmentBytes).harness)
  const newest = records.at(-1)?.batch ?? 0
  let damaged = 0
  let truncated = 0
  for (const [number, record] of records.entries()) {
    for (const older of records.slice(0, number)) {
      const { harness, history } = sampleLog(segmentBytes)
      overwrite(harness, record, older)
      if (record.batch < newest) {
        expectDamageFound(harness, `${number}`)
        damaged++
        continue
      }
      harness.reopen()
      expect(describeLog(harness.log)).toBe(history[Math.max(0, number - (records.length - 3))])
      truncated++
    }
  }
  expect(damaged).toBeGreaterThan(20)
  expect(truncated).toBeGreaterThan(20)
})

test('a batch truncated at any byte keeps its complete records', () => {
  const records = layout(sampleLog(300).harness)
  const last = records.slice(-3)
  const file = last[0]?.file ?? ''
  const start = last[0]?.offset ?? 0
  const end = (last[2]?.offset ?? 0) + (last[2]?.length ?? 0)
  for (let size = start; size < end; size++) {
    const { harness, history } = sampleLog(300)
    harness.disk.truncate(file, size)
    harness.reopen()
    const whole = last.filter(({ offset, length }) => offset + length <= size).length
    expect(describeLog(harness.log)).toBe(history[whole])
    harness.log.append(1, entries(8 + whole, 1, 2))
    const after = describeLog(harness.log)
    expect(harness.commit()).toBeUndefined()
    harness.crash()
    expect(JSON.parse(describeLog(harness.log))[0].entries).toEqual(JSON.parse(after)[0].entries)
  }
})

test('a torn end is truncated after all older segments are deleted', () => {
  const harness = new LogHarness('only segment', 1000)
  harness.log.create(1, 1, snapshotAt(1, 1), { term: 1, vote: 0 })
  let last = 1
  while (last < 3 || harness.disk.list()[0] === segmentName(1)) {
    harness.log.append(1, entries(++last, 1, 1))
    harness.log.compact(1, snapshotAt(last, 1))
    harness.commit()
  }
  const [file = '', ...others] = harness.disk.list()
  expect(others).toEqual([])
  const whole = harness.disk.size(file)
  harness.log.append(1, entries(last + 1, 1, 1))
  harness.commit()
  expect(harness.disk.list()).toEqual([file])
  for (let size = harness.disk.size(file) - 1; size >= whole; size--) {
    harness.disk.truncate(file, size)
    harness.reopen()
    expect(harness.log.groups()[0]?.start.lastIndex).toBe(last)
    expect(harness.disk.size(file)).toBe(whole)
    harness.log.append(1, entries(last + 1, 1, 1))
    harness.commit()
  }
  harness.disk.truncate(file, 20)
  expect(() => harness.reopen()).toThrow(LogCorrupt)
})

/** Unsynced deletions can be lost in any order, which must not leave a gap between segments. */
test('a power cut while segments are removed leaves a log that opens', () => {
  let early = 0
  for (let seed = 0; seed < 100; seed++) {
    const harness = new LogHarness(`removal ${seed}`, 250)
    harness.log.create(1, 1, snapshotAt(1, 1), { term: 1, vote: 0 })
    for (let index = 2; index < 30; index++) {
      harness.log.append(1, entries(index, 1, 1))
      harness.commit()
    }
    const before = harness.disk.list().length
    harness.log.compact(1, snapshotAt(29, 1))
    harness.log.commit(() => {})
    harness.sim.runWhile(harness.sim.now + 1000, () => harness.disk.list().length < before - 2)
    if (harness.disk.list().length > 1) early++
    harness.crash()
    expect(harness.log.groups()[0]?.start.lastIndex).toBe(29)
  }
  expect(early).toBe(100)
})

test('a missing segment is damage', () => {
  const { harness } = sampleLog()
  const names = harness.disk.list()
  expect(names.length).toBeGreaterThan(2)
  harness.disk.remove(names[1] ?? '')
  expectDamageFound(harness)
})

test('a log that lacks an old segment with live entries is damaged', () => {
  const { harness } = sampleLog()
  harness.disk.remove(segmentName(1))
  expectDamageFound(harness)
})

test('an empty segment is damage unless it is the newest', () => {
  const { harness } = sampleLog()
  const names = harness.disk.list()
  harness.disk.truncate(names.at(-1) ?? '', 0)
  harness.reopen()
  expect(harness.log.damage.findings).toEqual([])
  harness.disk.truncate(names[0] ?? '', 0)
  harness.reopen()
  expect(harness.log.damage.findings).toEqual([expect.stringContaining('is empty')])
})

test('a torn first batch recovers as an empty log', () => {
  const harness = new LogHarness('first')
  harness.log.create(1, 1, snapshotAt(1, 1), { term: 1, vote: 0 })
  harness.commit()
  harness.disk.spoil(segmentName(1), 0, new Uint8Array(20))
  harness.reopen()
  expect(harness.log.groups()).toEqual([])
  harness.log.create(1, 1, snapshotAt(1, 1), { term: 1, vote: 0 })
  harness.commit()
  harness.crash()
  expect(harness.log.groups()).toHaveLength(1)
})

test('a newer log format is reported as such, not as damage', () => {
  const { harness } = sampleLog()
  const [first] = layout(harness)
  const bytes = harness.disk.read(first?.file ?? '', 0, harness.disk.size(first?.file ?? ''))
  bytes[12] = RECORD_VERSION + 1
  new DataView(bytes.buffer).setUint32(4, checksum(bytes.subarray(8, first?.length)), true)
  harness.disk.replace(first?.file ?? '', bytes)
  expect(() => harness.reopen()).toThrow('written by a newer version')
})
