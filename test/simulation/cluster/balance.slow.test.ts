import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { ClusterMap } from '../../../src/base/protocol/cluster/map.ts'
import type { ClusterView } from '../../../src/base/protocol/cluster/view.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import { clusterStatus } from '../../../src/core/placement/status/cluster-status.ts'
import { currentTarget, layoutOf } from '../../../src/core/placement/target.ts'
import { awaitResult, fill, missingKeys, startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { settle } from '../harness/liveness.ts'
import { newestMap, placementProblem } from '../invariants/placement.ts'

const PARTITIONS = 8
const KEYS = 16

const mapOf = (cluster: SimulatedCluster) => newestMap(cluster) as ClusterMap
const layoutIn = (cluster: SimulatedCluster) =>
  layoutOf(mapOf(cluster), currentTarget(mapOf(cluster)))

function store(cluster: SimulatedCluster, partition: number, bytes: number): void {
  let tenant = 0
  while (partitionOf(utf8(`t${tenant}`), PARTITIONS) !== partition) tenant++
  const operation = { type: 'put', key: utf8(`t${tenant}`), value: new Uint8Array(bytes) } as const
  const isStored = awaitResult<boolean>(cluster, (done) =>
    cluster.clients[0]?.call({ kind: 'mutate', operation }, 10_000, ({ ok }) => done(ok))
  )
  expect(isStored).toBe(true)
}

test('tenants on one set are spread, although the planning node dies, and then stay', () => {
  const limits = { sizeFactor: 2 ** 16, balanceAfterMs: 1_000 }
  const cluster = startCluster('tenants', 6, 0, { partitions: PARTITIONS, logs: 1, limits })
  const onFirstNode = () => layoutIn(cluster).flatMap((ids, p) => (ids.includes('node1') ? p : []))
  const large = onFirstNode()
  fill(cluster, KEYS)
  for (const partition of large) store(cluster, partition, 20_000)
  expect(cluster.runTo(20_000, () => mapOf(cluster).destinations !== undefined)).toBe(true)
  const planner = cluster.nodes.find(
    ({ server }) => server?.nodeReplicas.get(SYSTEM_GROUP)?.isLeader
  )
  planner?.kill()
  cluster.run(2_000)
  planner?.boot()
  settle(cluster, 60_000, () => placementProblem(cluster))
  const kept = onFirstNode()
  expect(kept.filter((partition) => large.includes(partition))).toHaveLength(2)
  cluster.run(15_000)
  expect(onFirstNode()).toEqual(kept)
  expect(missingKeys(cluster, KEYS)).toEqual([])

  const warnings = () => clusterStatus(planner?.server?.view() as ClusterView).warnings
  expect(warnings()).toBeUndefined()
  store(cluster, 3, 400_000)
  cluster.runTo(25_000, () => warnings() !== undefined)
  expect(warnings()).toMatchObject([{ type: 'large-partition', partition: 3 }])
})
