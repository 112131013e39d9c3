import { expect, test } from 'vitest'
import { Malformed } from '../../../../src/base/protocol/bytes.ts'
import {
  decodeCommand,
  encodeCommand,
  type Operation
} from '../../../../src/base/protocol/commands/command.ts'
import {
  decodeManifest,
  encodeManifest
} from '../../../../src/core/replication/snapshots/manifest.ts'
import {
  checkEntry,
  decodeBody,
  encodeSharedBody
} from '../../../../src/core/state/log/log-entry.ts'
import { LogState } from '../../../../src/core/state/log-state.ts'
import { SESSION } from '../../../support/state/fixture.ts'
import { add, ended } from '../../../support/state/partition-fixture.ts'
import { LogFixture, MEMBERS } from './log-fixture.ts'

const SKIPPED = { type: 'skipped' }
const NEW_MEMBERS = MEMBERS.map((member) => ({ ...member, replica: member.replica + 10 }))
const split = (epoch: number, partitions: number[], members = NEW_MEMBERS) =>
  ({ step: 'split', epoch, logs: [{ partitions, members }] }) as const

/** The log of 3 and 4 has released them to that of 1 and 2, in a higher term. */
function released(): readonly [target: LogFixture, source: LogFixture] {
  const [target, source] = [new LogFixture(1, 2), new LogFixture(3, 4)]
  source.term = 7
  source.run(4, 1, add('n'))
  source.change({ step: 'release', epoch: 5, target: 1 })
  target.source = source
  return [target, source]
}

const offer = (target: LogFixture, nodes: string, epoch = 5): number[] =>
  [...nodes].map((node) => target.change({ step: 'offer', epoch, source: 3, node }).adopted.length)
const refuse = (target: LogFixture): unknown =>
  target.run(1, 1, { type: 'change-log', step: 'refuse', epoch: 5, source: 3 })

test('a partition counts only its own entries, also after a restart', () => {
  const fixture = new LogFixture(1, 2, 3)
  for (const [seq, group] of [2, 2, 3].entries()) fixture.run(group, seq + 1, add('n'))
  expect(fixture.run(9, 4, add('n'))).toEqual(SKIPPED)
  fixture.log = fixture.restarted()
  expect([fixture.log.applied.index, fixture.indexes]).toEqual([5, [1, 3, 2]])
})

test('a guest that was stored at another index than its log does not open', () => {
  const fixture = new LogFixture(1, 2)
  const outdated = fixture.reopen(2)
  fixture.run(2, 1, add('n'))
  expect(() => new LogState(fixture.reopen(1), [outdated])).toThrow(Malformed)
  expect(() => new LogState(outdated)).toThrow(Malformed)
})

test('a split hands over the states once, and the old log writes them no more', () => {
  const fixture = new LogFixture(1, 2, 3)
  fixture.run(3, 1, add('n'))
  const state = fixture.log.get(3)
  const [created] = fixture.change(split(5, [2, 3])).created
  expect(created).toMatchObject({ groups: [2, 3], epoch: 5, applied: fixture.log.applied })
  expect(created?.get(3)).toBe(state)
  expect(fixture.change(split(5, [2, 3])).created).toEqual([])
  expect(fixture.run(3, 2, add('n'))).toEqual(SKIPPED)
})

test('a split has no effect if it takes the host, has other nodes, or is outdated', () => {
  const fixture = new LogFixture(1, 2, 3)
  fixture.change(split(5, [3]))
  for (const change of [split(6, [1]), split(6, [2], NEW_MEMBERS.slice(1)), split(4, [2])])
    expect(fixture.change(change).created).toEqual([])
  expect(fixture.log.groups).toEqual([1, 2])
})

test('released partitions stand still until the resume of the same epoch', () => {
  const [, source] = released()
  source.log = source.restarted()
  const { indexes } = source
  source.change({ step: 'resume', epoch: 6 })
  expect(source.run(4, 2, add('n'))).toEqual(SKIPPED)
  expect(source.indexes).toEqual(indexes)
  source.change({ step: 'resume', epoch: 5 })
  source.change({ step: 'release', epoch: 5, target: 1 })
  expect(source.run(4, 2, add('n'))).toMatchObject({ value: 2 })
})

test('the offer of the last member adopts the partitions, whose terms rise', () => {
  const [target] = released()
  expect(offer(target, 'aabx')).toEqual([0, 0, 0, 0])
  target.log = target.restarted()
  expect(offer(target, 'cc')).toEqual([1, 0])
  expect(target.log.termOf(4, target.term)).toBe(8)
  expect(refuse(target)).toEqual({ type: 'done' })
  expect(target.run(4, 2, add('n'))).toMatchObject({ value: 2 })
})

test('a refusal is final, also after a restart', () => {
  const [target] = released()
  offer(target, 'ab')
  expect(refuse(target)).toEqual(ended(false))
  target.log = target.restarted()
  expect(offer(target, 'abc')).toEqual([0, 0, 0])
})

test('offers of different merges do not add up', () => {
  const [target] = released()
  expect([...offer(target, 'ab', 4), ...offer(target, 'c'), ...offer(target, 'a', 4)]).toEqual([
    0, 0, 0, 0
  ])
})

test('an adoption reports damage if the local source has not released', () => {
  const [target] = released()
  target.source = new LogFixture(3, 4)
  expect(() => offer(target, 'abc')).toThrow(/is missing for a merge/)
})

const cluster = (change: Extract<Operation, { type: 'change-cluster' }>['change']): Operation => ({
  type: 'change-cluster',
  change
})

test.each<Operation>([
  { type: 'change-log', ...split(5, [2, 3]) },
  { type: 'change-log', step: 'release', epoch: 5, target: 1 },
  { type: 'change-log', step: 'offer', epoch: 5, source: 3, node: 'a' },
  { type: 'change-log', step: 'refuse', epoch: 5, source: 3 },
  { type: 'change-log', step: 'resume', epoch: 5 },
  cluster({ type: 'set', settings: { replicas: 5, logs: 3 } }),
  cluster({ type: 'log-size', log: 2, size: 700 }),
  cluster({ type: 'end-log-changes', epoch: 5, logs: [2, 3], isMerged: true }),
  cluster({
    type: 'begin-log-changes',
    epoch: 5,
    splits: [{ log: 1, parts: [[2], [3, 4]] }],
    merges: [{ log: 6, into: 5 }]
  })
])('command %# of shared logs survives its encoding', (operation) => {
  const command = { session: SESSION, seq: 1, ackedUpTo: 0, knownApplied: 0, operation }
  expect(decodeCommand(encodeCommand(command))).toEqual(command)
})

test('a shared entry names the partition of each command, and needs version 3', () => {
  const bytes = encodeSharedBody(
    { time: 9, stamp: 0, clusterVersion: 3 },
    [300],
    [new Uint8Array(0)]
  )
  expect([...bytes]).toEqual([0x83, 9, 1, 0xac, 2, 0])
  expect(decodeBody(bytes)).toMatchObject({ time: 9, groups: [300] })
  checkEntry(bytes, 3)
  expect(() => checkEntry(bytes, 2)).toThrow(Malformed)
  expect(() => decodeBody(bytes.with(0, 0x82))).toThrow(Malformed)
})

test('a manifest lists the partitions in order, with the host', () => {
  const metadata = { index: 9, term: 2, configuration: { members: MEMBERS } }
  const layout = { epoch: 5, lastSplit: { index: 4, term: 1 } }
  for (const manifest of [
    { ...metadata, groups: [2], layout: undefined },
    { ...metadata, groups: [1, 2, 4], layout }
  ])
    expect(decodeManifest(2, encodeManifest(manifest))).toEqual(manifest)
  for (const groups of [
    [1, 3],
    [2, 1],
    [2, 2],
    [0, 2]
  ])
    expect(() => decodeManifest(2, encodeManifest({ ...metadata, groups, layout }))).toThrow(
      Malformed
    )
})
