import { expect, test } from 'vitest'
import type { StateWrite } from '../../../../src/platform/state-store.ts'
import { ClusterClock } from '../../../../src/server/cluster/cluster-clock.ts'
import { ClockRecord } from '../../../../src/server/data/clock-record.ts'
import {
  incarnationKey,
  LOG_END_KEY,
  readRecord,
  recordWrite
} from '../../../../src/server/data/node-records.ts'
import { NodeRecords, RollbackDetector } from '../../../../src/server/data/rollback-detection.ts'

const STORE = '0123456789abcdef0123456789abcdef'
const incarnation = (bootCount: number, bootNonce: number, durableSequence: number) => ({
  storeId: STORE,
  bootCount,
  bootNonce,
  durableSequence
})

class MemoryStore {
  readonly #values = new Map<string, Uint8Array>()

  write(writes: readonly StateWrite[]): void {
    for (const { key, value } of writes)
      if (value !== undefined) this.#values.set(String(key), value)
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return this.#values.get(String(key))
  }
}

const isMember = (): boolean => true

test('a disk is stale with a lower boot count, another nonce or a shorter log', () => {
  const detector = new RollbackDetector(new MemoryStore())
  expect(detector.isStale(incarnation(3, 30, 100))).toBe(false)
  detector.observe(incarnation(3, 30, 100))
  expect(detector.isStale(incarnation(3, 30, 90))).toBe(false)
  expect(detector.isStale(incarnation(3, 31, 100))).toBe(true)
  expect(detector.isStale(incarnation(2, 20, 100))).toBe(true)
  expect(detector.isStale(incarnation(4, 40, 99))).toBe(true)
  expect(detector.isStale(incarnation(4, 40, 100))).toBe(false)
  detector.advance(STORE, 150)
  expect(detector.isStale(incarnation(4, 40, 149))).toBe(true)
  detector.advance(STORE, 120)
  expect(detector.isStale(incarnation(4, 40, 149))).toBe(true)
  detector.observe(incarnation(4, 40, 150))
  expect(detector.isStale(incarnation(3, 30, 150))).toBe(true)
})

test('observations are written once and survive a restart', () => {
  const store = new MemoryStore()
  const detector = new RollbackDetector(store)
  detector.observe(incarnation(3, 30, 100))
  store.write(detector.takeWrites(isMember))
  expect(detector.takeWrites(isMember)).toEqual([])
  detector.observe(incarnation(3, 30, 100))
  expect(detector.takeWrites(isMember)).toEqual([])
  detector.advance(STORE, 101)
  store.write(detector.takeWrites(isMember))
  const next = new RollbackDetector(store)
  expect(next.isStale(incarnation(4, 40, 100))).toBe(true)
  expect(next.isStale(incarnation(3, 31, 101))).toBe(true)
  expect(next.isStale(incarnation(4, 40, 101))).toBe(false)
})

test('non-members are not stored and can be forgotten', () => {
  const detector = new RollbackDetector(new MemoryStore())
  detector.observe(incarnation(3, 30, 100))
  expect(detector.takeWrites(() => false)).toEqual([])
  detector.forget(STORE)
  expect(detector.isStale(incarnation(1, 1, 1))).toBe(false)
})

test('a corrupted record is reported as damage', () => {
  const key = incarnationKey(STORE)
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
  const writes: StateWrite[] = []
  const records = new NodeRecords({
    clock,
    log,
    incarnationWrites: () => writes.splice(0),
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
  writes.push(recordWrite(incarnationKey(STORE), [1, 2, 3]))
  expect(records.take()).toHaveLength(3)
  expect(records.due).toBe(false)
})
