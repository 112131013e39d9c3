import type { Random } from '../../../src/base/platform/random.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { MEASURE_MS } from '../../../src/base/protocol/timing.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import {
  ALL_STATES,
  groupOfStateKey,
  groupRange
} from '../../../src/core/storage/layout/store-keys.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { limitStore, lowBytesOf } from '../faults/disk-space.ts'
import { settle } from '../harness/liveness.ts'
import { placementProblem } from '../invariants/placement.ts'

const TAG = '{no room}'
const KEYS = 16
const VALUE_BYTES = 500
/** Long enough for a flush, and for the leader to measure and report its log. */
const MEASURED_MS = MEASURE_MS + 5_000
const WATCHED_MS = 8_000
const COPIED_MS_MAX = 120_000

/**
 * Drains a node while no other has room for one of its partitions. No copy of that partition may
 * begin, and all must be copied once there is room. Requires an idle cluster.
 */
export function checkRebuildWithoutRoom(
  cluster: SimulatedCluster,
  dispensable: readonly SimulatedNode[],
  { random, call }: { random: Random; call: (operation: CallOperation) => void }
): void {
  for (let i = 0; i < KEYS; i++) {
    const [key, value] = [utf8(`${TAG}${i}`), random.bytes(VALUE_BYTES)]
    call({ kind: 'mutate', operation: { type: 'put', key, value } })
  }
  cluster.run(MEASURED_MS)
  settle(cluster, COPIED_MS_MAX, () => placementProblem(cluster))
  const rowOf = ({ store }: SimulatedNode) =>
    store.all(ALL_STATES).find(([key]) => Buffer.from(key).includes(TAG))?.[0]
  const drained = dispensable.find(rowOf)
  if (drained === undefined) return
  const group = groupOfStateKey(rowOf(drained) as Uint8Array) as number
  const hasRows = ({ store }: SimulatedNode): boolean => store.all(groupRange(group)).length > 0
  const receivers = cluster.intactNodes.filter((node) => node.server && !hasRows(node))
  const restores = receivers.map((node) =>
    limitStore(node, lowBytesOf(node) + (KEYS * VALUE_BYTES) / 2)
  )
  cluster.run(2_000)
  const change = { type: 'drain', node: drained.name } as const
  call({ kind: 'mutate', group: SYSTEM_GROUP, operation: { type: 'change-cluster', change } })
  // A node can gain the room by dropping the history of its other partitions.
  const lacksRoom = (node: SimulatedNode): boolean =>
    node.store.space().freeBytes - lowBytesOf(node) < KEYS * VALUE_BYTES
  let withoutRoom = receivers
  for (let ms = 0; ms < WATCHED_MS; ms += 50) {
    cluster.run(50)
    withoutRoom = withoutRoom.filter(lacksRoom)
    const receiver = withoutRoom.find(hasRows)
    if (receiver !== undefined)
      throw new Violation(`${receiver.name} gets a copy of group ${group}, which cannot fit`)
  }
  for (const restore of restores) restore()
  settle(cluster, COPIED_MS_MAX, () => placementProblem(cluster))
}
