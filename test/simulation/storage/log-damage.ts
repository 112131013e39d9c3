import type { Random } from '../../../src/base/platform/random.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { LOG_END_KEY, readRecord } from '../../../src/core/runtime/node-records.ts'
import { RecordKind } from '../../../src/core/storage/log/log-records.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { type StoredRecord, syncedRecords } from '../../support/simulation/disk-state.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { awaitIntactStores, settle } from '../harness/liveness.ts'
import { placementProblem } from '../invariants/placement.ts'
import { CheckedCalls } from './row-damage.ts'

const VALUES_PER_NODE = 3
const REPAIRED_MS_MAX = 90_000
const FLUSHED_MS_MAX = 3_000
const LAST_VALUE = '<logged last>'

const positionOf = ({ payload }: StoredRecord, value: string): number =>
  Buffer.from(payload).indexOf(utf8(value))

/** The record with `value`, unless its damage would look like a torn write. */
export function recordWith(node: SimulatedNode, value: string): StoredRecord | undefined {
  return syncedRecords(node).find(
    (record) => record.header.kind === RecordKind.entries && positionOf(record, value) >= 0
  )
}

/** Overwrites `value` in the log of a node, which no correction of a bit can undo. */
export function spoilValue(node: SimulatedNode, value: string): void {
  const record = recordWith(node, value)
  if (record === undefined) throw new Error(`the log of ${node.name} lacks ${value}`)
  const { name, offset, header, payload } = record
  const at = offset + header.length - payload.length + positionOf(record, value)
  node.disk.spoil(name, at, utf8('#'.repeat(value.length)))
}

export function awaitRepairedLogs(cluster: SimulatedCluster): void {
  settle(cluster, REPAIRED_MS_MAX, () => {
    const late = cluster.intactNodes.find(
      ({ server }) => server === undefined || server.membership.identity.lostRecords
    )
    return late && `${late.name} does not repair its log (${late.fault?.message ?? 'it runs'})`
  })
}

function awaitRoomAndPlacement(cluster: SimulatedCluster): void {
  const nodes = cluster.intactNodes
  const seesLowDisk = ({ server }: SimulatedNode): boolean =>
    nodes.some(({ name }) => server?.diskMonitor.levelOf(name) !== 'ok')
  settle(cluster, REPAIRED_MS_MAX, () =>
    nodes.some(seesLowDisk) ? 'a disk is still low' : placementProblem(cluster)
  )
}

/**
 * Zeroes the end of one node's log in a recovered cluster, so that its replicas may have lost terms
 * and votes. They need an answer from every other member, so all members must be intact.
 */
export function checkRepairOfLogEnd(cluster: SimulatedCluster, random: Random): void {
  const nodes = cluster.intactNodes
  awaitRoomAndPlacement(cluster)
  const logs = nodes.flatMap(({ server }) => [...(server?.nodeReplicas.logs() ?? [])])
  const isRedundant = logs.every(
    ({ raft: { configuration } }) =>
      configuration.members.length >= 3 &&
      configuration.members.every(({ node }) => nodes.some(({ name }) => name === node))
  )
  if (!isRedundant) return
  const calls = new CheckedCalls(cluster)
  calls.put('last', LAST_VALUE)
  calls.finish()
  const isKnownAsSynced = (node: SimulatedNode): boolean => {
    const [syncedSequence = 0] = readRecord(node.store, LOG_END_KEY, 1) ?? []
    return (recordWith(node, LAST_VALUE)?.header.sequence ?? Infinity) <= syncedSequence
  }
  if (!cluster.runTo(FLUSHED_MS_MAX, () => nodes.some(isKnownAsSynced))) return
  const victim = pick(random, nodes.filter(isKnownAsSynced))
  victim.kill(random.below(2) === 0)
  const record = isKnownAsSynced(victim) ? recordWith(victim, LAST_VALUE) : undefined
  if (record !== undefined) {
    const { name, offset } = record
    victim.disk.spoil(name, offset, new Uint8Array(victim.disk.size(name) - offset))
  }
  victim.boot()
  awaitRepairedLogs(cluster)
  calls.get('last')
  calls.finish()
  awaitIntactStores(cluster)
}

/**
 * Kills all nodes of a recovered cluster after some writes, flushed or not, and damages each write
 * in the log of one of the nodes that have it. All writes must be read, and all stores be equal.
 */
export function checkRepairOfAllLogs(cluster: SimulatedCluster, random: Random): void {
  const nodes = cluster.intactNodes
  awaitRoomAndPlacement(cluster)
  const calls = new CheckedCalls(cluster)
  const values = Array.from({ length: VALUES_PER_NODE * nodes.length }, (_, i) => `<logged ${i}>`)
  for (const [i, value] of values.entries()) {
    calls.put(`logged${i}`, value)
    calls.finish()
  }
  cluster.run(random.below(2) * random.below(1_500))
  for (const node of nodes) node.kill(random.below(2) === 0)
  for (const [i, value] of values.entries()) {
    const holders = nodes.filter((node) => recordWith(node, value) !== undefined)
    const isAlone = (node: SimulatedNode): boolean =>
      values.filter((other) => positionOf(recordWith(node, value) as StoredRecord, other) >= 0)
        .length === 1
    const victim = holders[i % holders.length]
    if (victim !== undefined && holders.length > 1 && holders.every(isAlone))
      spoilValue(victim, value)
  }
  for (const node of nodes) node.boot()
  cluster.run(random.below(3_000))
  const crashed = nodes[random.below(nodes.length)]
  crashed?.kill()
  crashed?.boot()
  awaitRepairedLogs(cluster)
  for (const i of values.keys()) calls.get(`logged${i}`)
  calls.finish()
  awaitIntactStores(cluster)
}
