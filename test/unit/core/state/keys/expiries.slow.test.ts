import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import { decodeRecord } from '../../../../../src/base/protocol/keys/record.ts'
import {
  DATA_PREFIX,
  EXPIRY_PREFIX,
  readExpiryKey
} from '../../../../../src/core/state/rows/row-keys.ts'
import { IntegrityCheck } from '../../../../../src/core/state/saved-state/integrity-check.ts'
import { StateMachine } from '../../../../../src/core/state/state-machine.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'
import { type MapTable, Runner } from '../../../../support/state/fixture.ts'

/** `key@time` of each record that has a ttl. */
function expiringKeys(table: MapTable): string[] {
  const found: string[] = []
  for (const [at, value] of table.records.values()) {
    if (at[0] !== DATA_PREFIX[0]) continue
    const { expiresAt } = decodeRecord(value)
    if (expiresAt !== undefined) found.push(`${utf8Text(at.subarray(1))}@${expiresAt}`)
  }
  return found.sort()
}

function rows(table: MapTable): string[] {
  const found: string[] = []
  for (const [at] of table.records.values()) {
    if (at[0] !== EXPIRY_PREFIX[0]) continue
    const { expiresAt, key } = readExpiryKey(at)
    found.push(`${utf8Text(key)}@${expiresAt}`)
  }
  return found.sort()
}

const sweep = (...names: string[]) => ({ type: 'sweep', keys: names.map(utf8) }) as const

test('the expiry index matches the records after every kind of change', () => {
  const runner = new Runner()
  const random = new Simulator('expiries').random.fork('changes')
  for (let step = 0; step < 3_000; step++) {
    const name = `k${random.below(12)}`
    const ttl = random.below(2) === 0 ? {} : { ttlMs: 1 + random.below(400) }
    runner.time += random.below(20)
    const drawn = random.below(6)
    if (drawn < 2) runner.put(name, 'v', ttl)
    else if (drawn === 2) runner.touch(name, ttl.ttlMs)
    else if (drawn === 3) runner.delete(name)
    else if (drawn === 4) runner.increment(`n${random.below(4)}`, 1)
    else runner.run(sweep(...Array.from({ length: 12 }, (_, i) => `k${i}`)))
    expect(rows(runner.table)).toEqual(expiringKeys(runner.table))
  }
  expect(runner.machine.expiries.expiredCount).toBeGreaterThan(100)
  runner.machine.prepareFlush()
  const check = new IntegrityCheck()
  for (const [at, value] of runner.table.records.values()) check.add(at, value)
  expect(() => check.finish()).not.toThrow()
  const again = new StateMachine({ group: 1, table: runner.table }, runner.table.saved())
  expect(again.digest()).toBe(runner.machine.digest())
})

test('a sweep deletes only expired keys', () => {
  const runner = new Runner()
  runner.put('over', 'v', { ttlMs: 10 })
  runner.put('alive', 'v', { ttlMs: 11 })
  runner.put('still', 'v')
  runner.time += 10
  runner.run(sweep('over', 'alive', 'still', 'nobody'))
  expect(runner.machine.keyCount).toBe(2)
  expect(runner.read('over')).toBeUndefined()
  expect([runner.read('alive')?.[0], runner.read('still')?.[0]]).toEqual(['v', 'v'])
  expect(runner.machine.expiries.expiredCount).toBe(1)
  runner.time += 1
  runner.run(sweep('alive', 'alive'))
  expect([runner.machine.keyCount, rows(runner.table)]).toEqual([1, []])
})

test('a key held by a transaction is left for a later sweep', () => {
  const runner = new Runner()
  runner.put('held', 'v', { ttlMs: 10 })
  runner.put('read', 'v', { ttlMs: 10 })
  const write = { type: 'put', key: utf8('held'), value: utf8('new') } as const
  const check = { type: 'exists', key: utf8('read'), exists: true } as const
  const work = { checks: [check], writes: [write] }
  runner.run({ type: 'prepare', anchor: 2, anchorKnownApplied: 0, work })
  runner.time += 20
  const { expiries } = runner.machine
  expiries.soonest = Number.POSITIVE_INFINITY
  runner.run(sweep('held', 'read'))
  expect(expiries.soonest).toBeLessThanOrEqual(runner.time)
  expect([runner.read('held')?.[0], runner.read('read')?.[0]]).toEqual(['v', 'v'])
})

test('a sweep that comes too early is rescheduled', () => {
  const runner = new Runner()
  runner.put('early', 'v', { ttlMs: 30 })
  const { expiries } = runner.machine
  expiries.soonest = Number.POSITIVE_INFINITY
  runner.run(sweep('early'))
  expect(expiries.soonest).toBe(runner.time + 30)
})

test('soonest is a lower bound of all expiry times', () => {
  const runner = new Runner()
  const { expiries } = runner.machine
  expect(expiries.soonest).toBe(0)
  expiries.soonest = Number.POSITIVE_INFINITY
  runner.put('a', 'v', { ttlMs: 500 })
  runner.put('b', 'v', { ttlMs: 50 })
  runner.put('c', 'v', { ttlMs: 5_000 })
  expect(expiries.soonest).toBe(runner.time + 50)
})
