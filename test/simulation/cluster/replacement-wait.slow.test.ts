import { expect, test } from 'vitest'
import { groupOfPartition, SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import type { ClusterStatus } from '../../../src/base/protocol/inspection/api.ts'
import { endsWait } from '../../../src/cli/cluster/change.ts'
import { clusterStatus } from '../../../src/core/placement/status/cluster-status.ts'
import {
  fill,
  replicaCounts,
  requestChange,
  startCluster
} from '../../support/simulation/cluster.ts'

// Goal: the map names a new replica before its leader reports the move. No wait ends in between,
// and no status shows the replica as complete.

type Partition = ClusterStatus['partitions'][number]

const PARTITIONS = 4

test.each([0, 1, 2])('a wait lasts until the successor of dead node %i has the data', (index) => {
  const cluster = startCluster('replaced', 4, 1, { partitions: PARTITIONS })
  fill(cluster, 20)
  cluster.nodes[index]?.kill()
  cluster.run(15_000)
  cluster.nodes[3]?.boot()
  expect(cluster.runTo(20_000, () => !!cluster.nodes[3]?.server?.membership.isMember)).toBe(true)
  const removal = { type: 'remove', node: `node${index + 1}` } as const
  expect(requestChange(cluster, removal)).toBe('')
  const endsAnyWait = (): boolean =>
    cluster.nodes.some(({ server }) => {
      const view = server?.view()
      if (!view || !server?.nodeReplicas.get(SYSTEM_GROUP)?.raft.committedInTerm) return false
      const status = { view, ...server.placementLoop.placementStatus(view.map) }
      // `cluster wait` ends under the same condition as a regrouping.
      return endsWait({ type: 'regroup' }, status) || endsWait(removal, status)
    })
  const isPremature = ({ partition, replicas, moving, leader }: Partition): boolean =>
    leader !== null &&
    moving === undefined &&
    replicas.some(({ node }) => node === 'node4') &&
    !cluster.nodes[3]?.server?.nodeReplicas.get(groupOfPartition(partition))?.hasState
  for (let ms = 0; ms < 20_000 && !endsAnyWait(); ms += 2) {
    cluster.run(2)
    for (const view of cluster.nodes.slice(0, 3).flatMap(({ server }) => server?.view() ?? []))
      expect(clusterStatus(view).partitions.filter(isPremature)).toEqual([])
  }
  expect(endsAnyWait()).toBe(true)
  expect(replicaCounts(cluster)).toMatchObject({ node4: PARTITIONS })
})
