import { expect, test } from 'vitest'
import { Malformed } from '../../../../../src/base/protocol/bytes.ts'
import { META_KEY } from '../../../../../src/core/state/rows/row-keys.ts'
import {
  IntegrityCheck,
  QueueCheck
} from '../../../../../src/core/state/saved-state/integrity-check.ts'
import { loadSavedState, NO_ROWS } from '../../../../../src/core/state/saved-state/meta.ts'
import { type MapTable, Runner } from '../../../../support/state/fixture.ts'

function flushed(): MapTable {
  const fixture = new Runner()
  for (const key of ['a', 'b', 'c', 'd']) fixture.put(key, key.repeat(200))
  fixture.delete('d')
  fixture.put('b', 'short', { ttlMs: 5 })
  fixture.machine.prepareFlush()
  return fixture.table
}

function check(table: MapTable): void {
  const whole = new IntegrityCheck()
  for (const [key, value] of table.records.values()) whole.add(key, value)
  whole.finish()
}

test('a flushed table passes', () => {
  const table = flushed()
  expect(table.records.size).toBe(6)
  expect(() => check(table)).not.toThrow()
})

test('a missing, corrupted or foreign row is detected', () => {
  const table = flushed()
  for (const [name, [key, value]] of table.records) {
    const hole = table.copy()
    hole.records.delete(name)
    expect(() => check(hole), `hole at ${name}`).toThrow(Malformed)
    for (let i = 0; i < value.length; i++) {
      const garbled = table.copy()
      garbled.records.set(name, [key, value.with(i, (value[i] as number) ^ 4)])
      expect(() => check(garbled), `${name} byte ${i}`).toThrow(Malformed)
    }
  }
  const later = new Runner()
  later.put('a', 'other')
  const mixed = table.copy()
  for (const [name, record] of later.table.records) mixed.records.set(name, record)
  expect(() => check(mixed)).toThrow(/do not match the hash/)
})

test('a gap in the eviction queue is detected without the state hash', () => {
  const fixture = new Runner()
  for (const key of [1, 2, 3]) {
    const idempotency = {
      key: Uint8Array.of(key),
      digest: new Uint8Array(32),
      notAfter: fixture.time
    }
    fixture.run({ type: 'claim', idempotency })
  }
  fixture.machine.prepareFlush()
  const records = [...fixture.table.records.values()]
  const queue = records.filter(([key]) => key[0] === 0x69 || key[0] === 0x71)
  expect(queue.length).toBe(7)
  const checked = (of: typeof queue): void => {
    const whole = new QueueCheck()
    for (const [key, value] of of) whole.add(key, value)
    whole.finish()
  }
  expect(() => checked(queue)).not.toThrow()
  expect(() => checked([])).not.toThrow()
  for (const [i] of queue.entries()) expect(() => checked(queue.toSpliced(i, 1))).toThrow(Malformed)
})

test('a row of an unknown type is rejected', () => {
  expect(() => new IntegrityCheck().add(Uint8Array.of(0x7a), Uint8Array.of(1))).toThrow(Malformed)
})

test('loading rejects sessions that do not match the meta record', () => {
  const table = flushed()
  const meta = table.get(META_KEY)
  const sessions = [...table.records.values()].filter(([key]) => key.length === 17)
  expect(sessions.length).toBe(1)
  expect(loadSavedState(meta, { ...NO_ROWS, sessions }).sessions.length).toBe(1)
  expect(() => loadSavedState(meta, NO_ROWS)).toThrow(Malformed)
  expect(() => loadSavedState(undefined, { ...NO_ROWS, sessions })).toThrow(Malformed)
  const [[key, value] = [META_KEY, META_KEY]] = sessions
  for (let i = 0; i < value.length; i++) {
    const garbled = value.with(i, (value[i] as number) ^ 1)
    const corrupted = { ...NO_ROWS, sessions: [[key, garbled]] as const }
    expect(() => loadSavedState(meta, corrupted), `byte ${i}`).toThrow(Malformed)
  }
})
