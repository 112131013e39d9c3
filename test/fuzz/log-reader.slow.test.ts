import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { concatBytes } from '../../src/base/protocol/bytes.ts'
import { LogCorrupt } from '../../src/core/storage/errors.ts'
import { checksum, HEADER_BYTES, RecordReader } from '../../src/core/storage/log/log-records.ts'
import { entries, LogHarness } from '../support/storage/log-harness.ts'
import {
  describeLog,
  type ModelState,
  type Operation,
  perform
} from '../support/storage/log-model.ts'
import { byteCorruption, edgeInteger } from './corruption.ts'
import { fuzz, isReplay } from './fuzz.ts'

// For any file content, the log must either open or throw LogCorrupt. A log that opens must be
// readable, accept appends, and open again unchanged or report a loss. The inputs are random bytes,
// and a valid log with altered records whose checksums and sequence numbers are then repaired.

const SEGMENT_BYTES = 600

/** Builds a log from random appends, truncations, compactions, resets, moves and removals. */
function validLog(): LogHarness {
  const harness = new LogHarness('fuzz', SEGMENT_BYTES)
  const state: ModelState = []
  const random = harness.sim.random.fork('work')
  for (let step = 0; step < 60; step++) {
    const group = 1 + random.below(3)
    const operations: readonly Operation[] = [
      {
        type: 'append',
        group,
        back: random.below(3),
        count: 2,
        size: 30,
        nextTerm: step % 9 === 0
      },
      { type: 'append', group, back: 0, count: 3, size: 9, nextTerm: false },
      { type: 'hard-state', group, vote: 1 },
      { type: 'compact', group, keep: 4 },
      { type: 'move', group, bytes: 2_000, bytesMax: 300 },
      { type: step === 40 ? 'bury' : 'reset', group, ahead: 1 }
    ]
    perform(state, harness.log, operations[random.below(step % 20 === 0 ? 6 : 5)] as Operation)
    if (random.below(3) === 0) harness.commit()
  }
  harness.commit()
  return harness
}

type Records = readonly Uint8Array[]

const FILES: ReadonlyMap<string, Records> = new Map(
  [...validLog().disk.image()].map(([name, bytes]) => {
    const reader = new RecordReader(bytes)
    const records: Uint8Array[] = []
    for (let at = 0; at < bytes.length;) {
      const length = reader.at(at)?.length ?? 0
      records.push(bytes.slice(at, at + length))
      at += length
    }
    return [name, records]
  })
)

/** A change to the records of one file. */
type Forgery = (records: Records) => Records

const position = fc.nat(1_000)
const forgery: fc.Arbitrary<Forgery> = fc.oneof(
  fc.tuple(position, byteCorruption).map(([at, change]) =>
    changeRecord(at, (record) => {
      const payload = change(record.slice(HEADER_BYTES))
      return concatBytes([record.slice(0, HEADER_BYTES), payload])
    })
  ),
  fc.tuple(position, fc.constantFrom(13, 14, 24, 32), edgeInteger).map(([at, field, value]) =>
    changeRecord(at, (record) => {
      record[field] = value & 0xff
      return record
    })
  ),
  position.map(
    (at): Forgery =>
      (records) =>
        records.toSpliced(at % records.length, 1)
  ),
  fc.tuple(position, position).map(
    ([at, from]): Forgery =>
      (records) => {
        return records.toSpliced(
          at % records.length,
          0,
          records[from % records.length] as Uint8Array
        )
      }
  )
)

function changeRecord(at: number, change: (record: Uint8Array) => Uint8Array): Forgery {
  return (records) => {
    const i = at % records.length
    return records.with(i, change((records[i] as Uint8Array).slice()))
  }
}

/** Recomputes the length, sequence number and checksums of every record. */
function repairHeaders(files: ReadonlyMap<string, Records>): ReadonlyMap<string, Uint8Array> {
  let previous = 0
  let sequence: bigint | undefined
  return new Map(
    [...files].map(([name, records]) => {
      const repaired = records.map((record) => {
        const bytes = record.slice()
        const view = new DataView(bytes.buffer)
        const gap = view.getBigUint64(16, true) - view.getBigUint64(24, true)
        sequence = sequence === undefined ? view.getBigUint64(16, true) : sequence + 1n
        view.setUint32(0, bytes.length, true)
        view.setUint32(8, previous, true)
        view.setBigUint64(16, sequence, true)
        view.setBigUint64(24, sequence - gap, true)
        previous = checksum(bytes.subarray(8))
        view.setUint32(4, previous, true)
        return bytes
      })
      return [name, concatBytes(repaired)]
    })
  )
}

/** Returns whether the log opens. If so, also checks reading, appending and reopening. */
function tryOpen(files: ReadonlyMap<string, Uint8Array>): boolean {
  const harness = new LogHarness('reader', SEGMENT_BYTES)
  harness.disk.kill()
  harness.disk.restore(files)
  try {
    harness.reopen()
  } catch (error) {
    expect(error).toBeInstanceOf(LogCorrupt)
    return false
  }
  const { log } = harness
  describeLog(log)
  for (const { group, replica, start } of log.groups()) {
    const { lastIndex, hardState } = start
    if (replica !== 0) log.append(group, entries(lastIndex + 1, 2, hardState.term))
  }
  expect(harness.commit()).toBeUndefined()
  const before = describeLog(log)
  harness.reopen()
  const after = describeLog(harness.log)
  if (harness.log.damage.losses.size === 0) expect(after).toBe(before)
  return true
}

test('the unaltered log opens', () => {
  expect(FILES.size).toBeGreaterThan(3)
  expect(tryOpen(repairHeaders(FILES))).toBe(true)
})

test('a log with altered records is usable or reported as corrupt', async () => {
  let acceptedCount = 0
  const forgeries = fc.array(fc.tuple(position, forgery), { minLength: 1, maxLength: 4 })
  await fuzz(
    600,
    fc.property(forgeries, (all) => {
      const files = new Map(FILES)
      for (const [at, forge] of all) {
        const [name, records] = [...files][at % files.size] as [string, Records]
        if (records.length > 0) files.set(name, forge(records))
      }
      if (tryOpen(repairHeaders(files))) acceptedCount++
    })
  )
  if (!isReplay) expect(acceptedCount).toBeGreaterThan(20)
})

test('a log with random bytes is usable or reported as corrupt', async () => {
  const names = [...FILES.keys()]
  const files = fc.array(fc.tuple(fc.constantFrom(...names), fc.uint8Array({ maxLength: 300 })))
  const corruption = fc.tuple(position, byteCorruption)
  await fuzz(
    400,
    fc.property(fc.array(corruption, { maxLength: 3 }), files, (changes, others) => {
      const all = new Map(repairHeaders(FILES))
      for (const [at, change] of changes) {
        const [name, bytes] = [...all][at % all.size] as [string, Uint8Array]
        all.set(name, change(bytes))
      }
      for (const [name, bytes] of others) all.set(name, bytes)
      tryOpen(all)
    })
  )
})
