import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { encodeCommand } from '../../../../../src/base/protocol/commands/command.ts'
import { type Attributes, COUNTER } from '../../../../../src/base/protocol/keys/attributes.ts'
import { encodeBody } from '../../../../../src/core/state/log/log-entry.ts'
import { StateMachine } from '../../../../../src/core/state/state-machine.ts'
import { Runner } from '../../../../support/state/fixture.ts'

const attributesOf = ({ machine }: Runner, key: string): Attributes | undefined =>
  machine.read(utf8(key))?.attributes

function upgraded(): Runner {
  const fixture = new Runner()
  fixture.clusterVersion = 2
  return fixture
}

const gzipped = (key: string) =>
  ({ type: 'put', key: utf8(key), value: utf8('7'), contentEncoding: 'gzip' }) as const

test('after the upgrade, an increment marks any record as a counter', () => {
  const fixture = new Runner()
  fixture.increment('n', 3)
  fixture.put('text', '4')
  expect(attributesOf(fixture, 'n')).toBeUndefined()
  fixture.clusterVersion = 2
  expect([attributesOf(fixture, 'n'), fixture.read('n')?.[0]]).toEqual([undefined, '3'])
  fixture.increment('n', 1)
  fixture.increment('text', 1)
  expect([attributesOf(fixture, 'n'), fixture.read('n')?.[0]]).toEqual([COUNTER, '4'])
  expect([attributesOf(fixture, 'text'), fixture.read('text')?.[0]]).toEqual([COUNTER, '5'])
  // The next leader may not have the map of the upgrade yet.
  fixture.clusterVersion = 1
  fixture.increment('n', 1)
  expect([attributesOf(fixture, 'n'), fixture.read('n')?.[0]]).toEqual([COUNTER, '5'])
})

test('a touch keeps attributes; a put or delete clears them', () => {
  const fixture = upgraded()
  fixture.increment('n', 1)
  fixture.run(gzipped('page'))
  fixture.touch('n', 500)
  fixture.touch('page', 500)
  expect([attributesOf(fixture, 'n'), attributesOf(fixture, 'page')]).toEqual([
    COUNTER,
    { contentEncoding: 'gzip' }
  ])
  expect(fixture.read('n')).toEqual(['1', 3, 1, 1_000_500])
  fixture.put('n', '1')
  fixture.put('page', 'plain')
  expect([attributesOf(fixture, 'n'), attributesOf(fixture, 'page')]).toEqual([
    undefined,
    undefined
  ])
  fixture.increment('n', 1)
  fixture.delete('n')
  fixture.put('n', '1')
  expect(attributesOf(fixture, 'n')).toBeUndefined()
})

test('a value with a content encoding cannot be incremented', () => {
  const fixture = upgraded()
  fixture.run(gzipped('page'))
  expect(fixture.increment('page', 1)).toEqual({ type: 'result', result: { type: 'not-a-number' } })
  expect([fixture.read('page')?.[0], attributesOf(fixture, 'page')]).toEqual([
    '7',
    { contentEncoding: 'gzip' }
  ])
})

test('a transaction writes attributes, also across a restart', () => {
  const fixture = upgraded()
  const writes = [{ type: 'increment', key: utf8('n'), by: 2 } as const, gzipped('page')]
  const work = { checks: [], writes }
  fixture.run({ type: 'transact', parts: [{ ...work, group: 1, knownApplied: 0 }] })
  expect([attributesOf(fixture, 'n'), attributesOf(fixture, 'page')]).toEqual([
    COUNTER,
    { contentEncoding: 'gzip' }
  ])
  fixture.run({ type: 'touch', key: utf8('n'), ttlMs: 1_000 })
  fixture.run({ type: 'prepare', anchor: 2, anchorKnownApplied: 0, work })
  fixture.machine.prepareFlush()
  const table = fixture.table.copy()
  const again = new StateMachine({ group: 1, table }, table.saved())
  expect(again.digest()).toBe(fixture.machine.digest())
  const id = { session: '0123456789abcdef0123456789abcdef', seq: 3, ackedUpTo: 0, knownApplied: 0 }
  const decision = encodeCommand({ ...id, operation: { type: 'resolve', committed: true } })
  const { index } = again.applied
  again.apply(index + 1, 1, encodeBody(fixture.time, [decision], 1))
  const left = ['n', 'page'].map((key) => again.read(utf8(key)))
  expect(left).toMatchObject([
    { value: utf8('4'), attributes: COUNTER, expiresAt: 1_001_000 },
    { value: utf8('7'), attributes: { contentEncoding: 'gzip' } }
  ])
})
