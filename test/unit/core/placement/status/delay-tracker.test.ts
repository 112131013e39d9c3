import { expect, test } from 'vitest'
import {
  type DelayHealth,
  DelayTracker,
  type PendingWork
} from '../../../../../src/core/placement/status/delay-tracker.ts'
import { clusterMap, nodeRecord } from '../../../../support/state/cluster-maps.ts'

const NODES = [...'abcd'].map((id) => nodeRecord(id))
const GROUPS = [[...'abc'], [...'abc'], [...'abc']]
const HEALTHY: DelayHealth = {
  map: clusterMap(NODES, GROUPS),
  now: 0,
  failureOf: () => undefined,
  flushMsOf: () => 0,
  hasDiskSpace: () => true,
  isCurrent: () => true,
  isDamaged: () => false,
  isLastRelay: () => false,
  roomBytesOf: () => 0,
  footprintOf: () => undefined,
  isMoving: () => false,
  isSettled: () => true,
  isTooSlowToMerge: () => false,
  isVerified: () => true,
  isWorking: () => true,
  snapshotsFrom: () => [],
  votersInMove: () => undefined,
  lacksRoom: () => false
}
const NONE: PendingWork = { running: [], waiting: [], merges: [] }
const WAITING = { ...NONE, waiting: [1, 2].map((group) => ({ group, nodes: [...'abd'] })) }
const MERGE = { ...NONE, merges: [{ log: 2, into: 1, keepsTimingOut: false }] }
const TIMING_OUT = { ...NONE, merges: [{ log: 2, into: 1, keepsTimingOut: true }] }
const REMOVING = { map: clusterMap([...NODES, nodeRecord('e', { state: 'removing' })], GROUPS) }

function movingFrom(voters: string, sentBytes = 0): PendingWork {
  const members = [...voters].map((node, replica) => ({ node, replica, voter: true }))
  return { ...NONE, running: [{ group: 1, members, sentBytes }] }
}

const down = (nodes: string): Partial<DelayHealth> => ({
  isWorking: (node) => !nodes.includes(node),
  failureOf: (node) => (nodes.includes(node) ? 'node-down' : undefined)
})

function delaysAfter(
  ms: number,
  workAt: (now: number) => PendingWork,
  faultsAt: (now: number) => Partial<DelayHealth> = () => ({})
): string {
  const tracker = new DelayTracker()
  for (let now = 0; now <= ms; now += 1_000)
    tracker.update({ ...HEALTHY, ...faultsAt(now), now }, workAt(now))
  return tracker.latest
    .map(({ count, work, cause, node = '-' }) => `${count} ${work} ${cause} ${node}`)
    .join()
}

test.each<[string, PendingWork, Partial<DelayHealth>]>([
  ['2 move queued -', WAITING, down('c')],
  ['2 move node-down d', WAITING, down('d')],
  ['2 move low-disk d', WAITING, { hasDiskSpace: () => false }],
  ['2 move no-leader -', WAITING, { isSettled: () => undefined }],
  ['', movingFrom('abd'), down('a')],
  ['1 move node-down c', movingFrom('abd'), down('c')],
  ['1 move node-down a', movingFrom('abcde'), down('ab')],
  ['1 move verifying b', movingFrom('abcd'), { isVerified: (node) => node !== 'b' }],
  ['1 merge queued -', MERGE, down('d')],
  ['1 merge slow-disk c', MERGE, { isTooSlowToMerge: (node) => node === 'c' }],
  ['1 merge damaged-replica a', MERGE, { isDamaged: (_, log) => log === 1 }],
  ['1 merge lagging-replica b', TIMING_OUT, { isCurrent: (node) => node !== 'b' }],
  ['1 merge slow-disk b', TIMING_OUT, { flushMsOf: (node) => (node === 'b' ? 400 : 20) }],
  ['1 merge timed-out -', TIMING_OUT, { flushMsOf: () => 900 }],
  ['1 removal last-relay e', NONE, { ...REMOVING, isLastRelay: () => true }],
  ['1 removal no-leader -', NONE, { ...REMOVING, isSettled: () => undefined }]
])('the delays are "%s"', (expected, work, faults) => {
  expect(
    delaysAfter(
      3_000,
      () => work,
      () => faults
    )
  ).toBe(expected)
})

test('an election blocks nothing', () => {
  expect(
    delaysAfter(
      2_000,
      () => WAITING,
      () => ({ isSettled: () => undefined })
    )
  ).toBe('')
})

test('a long move is blocked only if it copies nothing', () => {
  expect(delaysAfter(70_000, (now) => movingFrom('abd', now))).toBe('')
  expect(delaysAfter(70_000, () => movingFrom('abd', 1))).toBe('1 move no-progress -')
})

test('a node that alternates between faults blocks a merge', () => {
  const slow = { isTooSlowToMerge: (node: string) => node === 'c' }
  const faultsAt = (now: number) => (now % 2_000 === 0 ? slow : down('c'))
  expect(delaysAfter(4_000, () => MERGE, faultsAt)).toBe('1 merge slow-disk c')
})

test.each([
  ['a1 b1 a2', '1 catch-up snapshot-restarts c'],
  ['a1 a1 a2', ''],
  ['a1 a1,b1 a1,b1', ''],
  ['a1 a2 current a3', '']
])('after the snapshots %s, the delays are "%s"', (reports, expected) => {
  const faultsAt = (now: number): Partial<DelayHealth> => {
    const transfers = reports.split(' ')[now / 1_000]?.split(',') ?? []
    if (transfers.includes('current')) return {}
    const snapshotsFrom = (sender: string) =>
      transfers.flatMap(([from, id]) =>
        from === sender ? { id: Number(id), log: 1, node: 'c' } : []
      )
    return { snapshotsFrom, isCurrent: () => false }
  }
  expect(delaysAfter(7_000, () => NONE, faultsAt)).toBe(expected)
})
