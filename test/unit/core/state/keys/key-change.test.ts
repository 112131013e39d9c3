import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../../../src/base/protocol/commands/command.ts'
import type { KeyChange } from '../../../../../src/base/protocol/keys/record.ts'
import { changedKey, changedRecord } from '../../../../../src/core/state/keys/keys.ts'
import { encodeBody } from '../../../../../src/core/state/log/log-entry.ts'
import { Runner } from '../../../../support/state/fixture.ts'

// The listener receives every change exactly once, in apply order. Events are written as "position
// key value revision".

function listening(): {
  readonly fixture: Runner
  readonly events: string[]
  readonly all: KeyChange[]
} {
  const fixture = new Runner()
  const events: string[] = []
  const all: KeyChange[] = []
  fixture.machine.listener = (change) => {
    all.push(change)
    const value = changedRecord(change)?.value
    const what = value === undefined ? (change.expired ? 'expired' : 'gone') : utf8Text(value)
    events.push(`${change.position} ${utf8Text(changedKey(change))} ${what} ${change.revision}`)
  }
  return { fixture, events, all }
}

test('puts, increments, touches and deletes are reported', () => {
  const { fixture, events } = listening()
  fixture.put('a', '1')
  fixture.increment('a', 4)
  fixture.touch('a', 1_000)
  fixture.delete('a')
  expect(events).toEqual(['1 a 1 1', '2 a 5 2', '3 a 5 3', '4 a gone 4'])
})

test('a command that changes nothing is not reported', () => {
  const { fixture, events } = listening()
  fixture.delete('a')
  fixture.touch('a', 10)
  fixture.put('a', 'x', { ifRevision: 9 })
  fixture.put('t', 'text')
  fixture.increment('t', 1)
  fixture.run({ type: 'tick' })
  expect(events).toEqual(['4 t text 4'])
})

test('overwriting an expired key reports the expiry, then the write', () => {
  const { fixture, events, all } = listening()
  fixture.put('a', 'old', { ttlMs: 10 })
  fixture.time += 10
  expect(fixture.put('a', 'new')).toEqual({
    type: 'result',
    result: { type: 'written', revision: 3 }
  })
  expect(events).toEqual(['1 a old 1', '2 a expired 2', '2 a new 3'])
  expect(all[1]?.position).toBe(all[2]?.position)
  fixture.put('a', 'newer')
  expect(events.at(-1)).toBe('4 a newer 4')
})

test('deleting an expired key reports an expiry', () => {
  const { fixture, events } = listening()
  fixture.put('a', 'old', { ttlMs: 10 })
  fixture.time += 10
  expect(fixture.delete('a')).toEqual({ type: 'result', result: { type: 'absent' } })
  expect(events).toEqual(['1 a old 1', '2 a expired 2'])
  fixture.delete('a')
  expect(events).toHaveLength(2)
})

const gone = { type: 'delete', key: utf8('gone') } as const
const put = (key: string, value: string) =>
  ({ type: 'put', key: utf8(key), value: utf8(value) }) as const

test('the changes of a transaction share one position', () => {
  const { fixture, events } = listening()
  fixture.put('old', 'x', { ttlMs: 5 })
  fixture.put('gone', 'x')
  fixture.time += 5
  const writes = [put('a', '1'), put('old', '2'), gone]
  fixture.run({
    type: 'transact',
    parts: [{ group: 1, knownApplied: 0, checks: [], writes }]
  })
  expect(events.slice(2)).toEqual(['3 a 1 4', '3 old expired 3', '3 old 2 4', '3 gone gone 4'])
})

/** Applies `operation` under a fixed transaction id from another session. */
function asTransaction({ machine, time }: Runner, operation: Operation): void {
  const numbers = { session: 'f'.repeat(32), seq: 1, ackedUpTo: 0, knownApplied: 0 }
  const body = encodeBody(time, [encodeCommand({ ...numbers, operation })])
  machine.apply(machine.applied.index + 1, 1, body)
}

test('a prepared write is reported at commit, with its prepared revision', () => {
  const { fixture, events } = listening()
  fixture.put('gone', 'x')
  const work = { checks: [], writes: [put('a', '1'), gone] }
  asTransaction(fixture, { type: 'prepare', anchor: 9, anchorKnownApplied: 0, work })
  fixture.put('b', 'between')
  expect(events).toEqual(['1 gone x 1', '3 b between 3'])
  asTransaction(fixture, { type: 'resolve', committed: true })
  expect(events.slice(2)).toEqual(['4 a 1 2', '4 gone gone 2'])
  asTransaction(fixture, { type: 'resolve', committed: true })
  expect(events).toHaveLength(4)
})

test('an aborted write is not reported', () => {
  const { fixture, events } = listening()
  const work = { checks: [], writes: [put('a', '1')] }
  asTransaction(fixture, { type: 'prepare', anchor: 9, anchorKnownApplied: 0, work })
  asTransaction(fixture, { type: 'resolve', committed: false })
  expect(events).toEqual([])
})
