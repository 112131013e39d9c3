import { expect, test } from 'vitest'
import type { StateWrite } from '../../../../src/base/platform/state-store.ts'
import { ClockRecord } from '../../../../src/core/local-replicas/records/clock-record.ts'
import { NodeRecords } from '../../../../src/core/local-replicas/records/node-record-source.ts'
import { ClusterClock } from '../../../../src/core/mesh/time/cluster-clock.ts'
import {
  CLOCK_KEY,
  LOG_END_KEY,
  readRecord,
  recordWrite
} from '../../../../src/core/runtime/node-records.ts'

test('a corrupted record is reported as damage', () => {
  const key = CLOCK_KEY
  const { value } = recordWrite(key, [3, 30, 100]) as { value: Uint8Array }
  for (let bit = 0; bit < value.length * 8; bit++) {
    const corrupted = value.slice()
    corrupted[bit >> 3] = (corrupted[bit >> 3] as number) ^ (1 << (bit & 7))
    expect(() => readRecord({ get: () => corrupted }, key, 3)).toThrow('damaged')
  }
  for (let length = 0; length < value.length; length++) {
    expect(() => readRecord({ get: () => value.subarray(0, length) }, key, 3)).toThrow('damaged')
  }
  // The checksum covers the key.
  expect(() => readRecord({ get: () => value }, LOG_END_KEY, 3)).toThrow('damaged')
  expect(readRecord({ get: () => value }, key, 3)).toEqual([3, 30, 100])
})

test('records are written with a flush, or trigger one after ten seconds', () => {
  let now = 0
  const log = { durableSequence: 5 }
  const clock = { monotonic: () => now, wall: () => now }
  const time = new ClusterClock(clock)
  const clockRecord = new ClockRecord({ get: () => undefined }, clock, undefined)
  const clockWrite = (): StateWrite => clockRecord.write(time)
  const records = new NodeRecords({
    clock,
    log,
    time,
    clockRecord
  })
  expect(records.due).toBe(true)
  expect(records.take()).toEqual([recordWrite(LOG_END_KEY, [5]), clockWrite()])
  expect(records.take()).toEqual([])
  now = 9_999
  expect(records.due).toBe(false)
  now = 10_000
  expect(records.due).toBe(true)
  log.durableSequence = 6
  expect(records.take()).toHaveLength(2)
  expect(records.due).toBe(false)
})
