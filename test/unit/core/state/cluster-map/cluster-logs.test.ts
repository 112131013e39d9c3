import { expect, test } from 'vitest'
import {
  changingLogs,
  groupsByLog
} from '../../../../../src/base/protocol/cluster/log-placement.ts'
import {
  type ClusterMap,
  decodeClusterMap,
  encodeClusterMap
} from '../../../../../src/base/protocol/cluster/map.ts'
import type { Merge, Split } from '../../../../../src/base/protocol/cluster/operation.ts'
import { mayConfirmRemoval } from '../../../../../src/core/placement/moves/membership-change.ts'
import {
  beginLogChanges,
  endLogChanges,
  setLogSize
} from '../../../../../src/core/state/cluster-map/cluster-logs.ts'
import { clusterMap, nodeRecord } from '../../../../support/state/cluster-maps.ts'

/** Partitions 1 to 3 are on the same nodes. Changes to this map have the epoch 2. */
const SEPARATE = clusterMap(
  [...'abcd'].map((id) => nodeRecord(id)),
  ['abc', 'abc', 'bca', 'cab', 'abd'].map((ids) => [...ids]),
  { clusterVersion: 3 }
)
const MERGES = [2, 3].map((log) => ({ log, into: 1 }))

const begin = (map: ClusterMap, splits: readonly Split[], merges: readonly Merge[] = []) =>
  beginLogChanges(map, {
    type: 'begin-log-changes',
    epoch: map.epoch,
    splits,
    merges
  }) as ClusterMap
const end = (map: ClusterMap, logs: readonly number[], isMerged: boolean, epoch = 2) =>
  endLogChanges(map, { type: 'end-log-changes', epoch, logs, isMerged })
const withSize = (map: ClusterMap, log: number, size: number) =>
  setLogSize(map, { type: 'log-size', log, size })
const logsOf = (map: ClusterMap) => [...groupsByLog(map).values()].slice(1)

const MERGING = begin(withSize(withSize(SEPARATE, 1, 10), 2, 20), [], MERGES)
const SHARED = end(MERGING, [2, 3], true)

test('a merge appears when it has ended, and adds up the sizes', () => {
  expect(logsOf(MERGING)).toEqual([[1], [2], [3], [4]])
  expect(changingLogs(MERGING)).toEqual(new Set([1, 2, 3]))
  expect(logsOf(SHARED)).toEqual([[1, 2, 3], [4]])
  const [, host, guest] = SHARED.placements
  expect(host?.size).toBe(30)
  expect(guest).toEqual({ group: 2, members: host?.members, log: 1 })
})

test('a refused merge restores the map, and a report of another epoch changes nothing', () => {
  expect(end(begin(SEPARATE, [], MERGES), [2, 3], false)).toEqual(SEPARATE)
  expect(end(MERGING, [2, 3], true, 1)).toBe(MERGING)
  expect(end(SHARED, [2, 3], false)).toBe(SHARED)
})

test('a split appears at once, with unused replica ids on the same nodes', () => {
  const map = begin(SHARED, [{ log: 1, parts: [[2, 3]] }])
  expect(logsOf(map)).toEqual([[1], [2, 3], [4]])
  const members = [...'abc'].map((node, i) => ({
    node,
    replica: SHARED.nextReplica + i,
    voter: true
  }))
  expect(map.placements[2]).toEqual({
    group: 2,
    members,
    initialMembers: members,
    change: { type: 'split', log: 1, epoch: 2 },
    size: 20
  })
  expect(map.nextReplica).toBe(SHARED.nextReplica + 3)
  expect(changingLogs(end(map, [2], false)).size).toBe(0)
})

test('a replica of a merged log cannot confirm a removal from a later log of its partition', () => {
  const map = begin(SHARED, [{ log: 1, parts: [[2]] }])
  const old = SEPARATE.placements[2]?.members[0]?.replica as number
  const first = SHARED.nextReplica
  const voter = { group: 2, replica: first + 1 }
  expect(mayConfirmRemoval(old, voter, SEPARATE)).toBe(false)
  expect(mayConfirmRemoval(old, voter, map)).toBe(false)
  expect(mayConfirmRemoval(first, voter, map)).toBe(true)
  expect(mayConfirmRemoval(first, { group: 2, replica: old }, map)).toBe(true)
})

test.each<[string, ClusterMap, Split[], Merge[]]>([
  ['a merge across nodes', SEPARATE, [], [{ log: 4, into: 1 }]],
  ['a merge into the system group', SEPARATE, [], [{ log: 1, into: 0 }]],
  ['a merge of a log with itself', SEPARATE, [], [{ log: 1, into: 1 }]],
  [
    'a chain of merges',
    SEPARATE,
    [],
    [
      { log: 3, into: 2 },
      { log: 2, into: 1 }
    ]
  ],
  ['a second change of a log', MERGING, [], [{ log: 3, into: 2 }]],
  ['a merge of a guest', SHARED, [], [{ log: 2, into: 1 }]],
  ['a split that takes the host', SHARED, [{ log: 1, parts: [[1]] }], []],
  ['a split that takes a partition twice', SHARED, [{ log: 1, parts: [[2], [2]] }], []],
  ['a split with an empty part', SHARED, [{ log: 1, parts: [[]] }], []]
])('%s is refused', (_, map, splits, merges) => {
  expect(begin(map, splits, merges)).toMatch(/^bad_placement/)
})

test('the size of a guest is not recorded', () => {
  expect(withSize(SHARED, 2, 5)).toBe(SHARED)
})

test('only a map that needs format 4 has it', () => {
  const withSetting = { ...SEPARATE, settings: { ...SEPARATE.settings, logs: 3 } }
  const withPolicy = { ...SHARED, policy: Uint8Array.of(1, 2) }
  const maps = [SEPARATE, withSetting, MERGING, SHARED, withPolicy]
  expect(maps.map((map) => encodeClusterMap(map)[0])).toEqual([2, 4, 4, 4, 4])
  for (const map of maps) expect(decodeClusterMap(encodeClusterMap(map))).toEqual(map)
})
