import { expect, test } from 'vitest'
import type { PlacementStatus } from '../../../../src/base/protocol/cluster/operation.ts'
import { NO_PROBLEMS } from '../../../../src/base/protocol/health/report.ts'
import { MoveEstimate } from '../../../../src/cli/cluster/move-estimate.ts'
import { clusterMap, nodeRecord } from '../../../support/state/cluster-maps.ts'

const MIB = 2 ** 20
const NODES = ['a', 'b', 'c']

/** Node a copies 100 MiB to each of the others, and its running transfers have sent `sentMiB`. */
function statusWith(sentMiB: Readonly<Record<string, number>>): PlacementStatus {
  const map = clusterMap(
    NODES.map((id) => nodeRecord(id)),
    [NODES, NODES]
  )
  const members = NODES.map((node, replica) => ({ node, replica, voter: node === 'a' }))
  const snapshots = Object.entries(sentMiB).map(([node, mib], id) => {
    const progress = { index: 1, acknowledgedBytes: 0, partitions: 0, bytes: mib * MIB }
    return { id, log: 1, node, progress }
  })
  const copiedBytes = Math.min(...Object.values(sentMiB)) * MIB
  const footprint = { log: 1, dataBytes: 100 * MIB, historyDiskBytes: 0, historyBytes: 0 }
  const space = { footprints: [{ ...footprint, copiedBytes }], historyDrops: [], discarded: [] }
  const reports = new Map([['a', { ...NO_PROBLEMS, snapshots, space }]])
  const moving = [{ group: 1, members, sentBytes: 0 }]
  const view = { map, leaders: [], unreachable: [], low: [], full: [], moving, waiting: 0, reports }
  return { view, waiting: [], isSettled: false }
}

test('each transfer of a log counts with its own progress', () => {
  const estimate = new MoveEstimate()
  const shares = [{ b: 50 }, { b: 75, c: 25 }, { b: 100, c: 50 }, { c: 75 }].map(
    (sent, second) => estimate.update(statusWith(sent), 1_000 * second).copiedShare
  )
  expect(shares).toEqual([0.25, 0.5, 0.75, 0.875])
})
