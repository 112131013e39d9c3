import { unreachable } from '../../../src/base/platform/assert.ts'
import type { LogReplica } from '../../../src/core/replication/log/log-replica.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { DurationRange, FaultContext } from './fault.ts'

/** These faults are normal replica operations that are triggered at unexpected times. */
export const REPLICA_FAULTS = [
  'flush',
  'snapshot',
  'race-snapshots',
  'transfer',
  'false-alarm',
  'step-down'
] as const
export type ReplicaFault = (typeof REPLICA_FAULTS)[number]

const LOG_SYNC_MS_MAX = 1_000
const STATE_SYNC_MS_MAX = 300
const SLOW_MS: DurationRange = [500, 3_000]
const POLL_MS = 5

export function injectReplicaFault(context: FaultContext, fault: ReplicaFault): void {
  const { cluster, random } = context
  const node = pick(random, cluster.nodes)
  const { server, process } = node
  if (server === undefined || server.stopping || process?.paused) return
  const { flusher, snapshots } = server.services
  const replicas = [...server.nodeReplicas.logs()]
  if (replicas.length === 0) return
  const led = replicas.filter((replica) => replica.isLeader)
  const replica = pick(random, led.length > 0 && fault !== 'false-alarm' ? led : replicas)
  switch (fault) {
    case 'flush':
      flusher.flush(() => {})
      return
    case 'snapshot':
      if (replica.isLeader) snapshots.request(replica, othersOf(replica))
      return
    case 'race-snapshots':
      raceSnapshots(context, node)
      return
    case 'transfer':
      if (replica.isLeader && othersOf(replica).length > 0) {
        replica.transfer(pick(random, othersOf(replica)))
      }
      return
    case 'false-alarm':
      replica.leaderGone()
      return
    case 'step-down':
      replica.stepDown()
      return
    default:
      unreachable(fault)
  }
}

/** Slows the disk of `node` and sends it snapshots, which race with log replication. */
function raceSnapshots({ cluster, random, later }: FaultContext, node: SimulatedNode): void {
  const { disk, store } = node
  disk.syncDelayMs = random.below(LOG_SYNC_MS_MAX)
  store.delayMs = random.below(STATE_SYNC_MS_MAX)
  let over = false
  later(SLOW_MS, 'slow disk', () => {
    over = true
    disk.syncDelayMs = store.delayMs = 0
  })
  let left = random.below(3)
  const poll = (): void => {
    if (over) return
    if (left > 0 && forceElection(node)) left--
    for (const { server, process } of cluster.nodes) {
      if (server !== undefined && !server.stopping && !process?.paused) sendSnapshot(server, node)
    }
    later([POLL_MS, POLL_MS], 'poll for lagging replicas', poll)
  }
  poll()
}

function sendSnapshot({ nodeReplicas, services }: NodeServer, to: SimulatedNode): void {
  const { flusher, snapshots } = services
  if (flusher.busy || snapshots.sending > 0) return
  for (const replica of nodeReplicas.logs()) {
    const copy = to.server?.nodeReplicas.getLog(replica.group)
    if (!replica.isLeader || copy === undefined) continue
    if (copy.states.applied.index >= replica.states.applied.index) continue
    flusher.flush(() => snapshots.request(replica, [copy.id]))
    return
  }
}

/** Hands the leadership to a replica that is installing a snapshot, if there is one. */
export function forceElection({ server }: SimulatedNode): boolean {
  for (const replica of server?.nodeReplicas.logs() ?? []) {
    const { id: to, raft, leaderNode } = replica
    const { leader: from, currentTerm: term } = raft
    if (!replica.installing || leaderNode === undefined) continue
    replica.receive(leaderNode, { type: 'timeout-now', from, to, term })
    return true
  }
  return false
}

function othersOf({ id, raft }: LogReplica): number[] {
  const others: number[] = []
  for (const { replica } of raft.configuration.members) if (replica !== id) others.push(replica)
  return others
}
