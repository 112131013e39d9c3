import type { NodeRecord } from '../../../base/protocol/cluster/map.ts'
import { FAILOVER_MS } from '../../../base/protocol/timing.ts'
import { hasAddressesOf, type NodeLocation } from '../../mesh/membership/membership.ts'
import type { LogReplica } from '../../replication/log/log-replica.ts'

// What a starting node waits for before it is ready.

/** How long readiness waits for the first elections, which are slow if many nodes start at once. */
const ELECTIONS_MS_MAX = 10 * FAILOVER_MS

/**
 * Returns a not-ready reason while some replicas have never seen a leader. After ELECTIONS_MS_MAX,
 * one replica that has seen a leader is enough: the other groups have probably lost their majority.
 */
export function leaderlessReason(logs: Iterable<LogReplica>, openMs: number): string | undefined {
  let led = 0
  let leaderless = 0
  for (const { hasSeenLeader, damage, states } of logs) {
    if (hasSeenLeader) led++
    else if (damage === undefined) leaderless += states.size
  }
  if (leaderless === 0 || (led > 0 && openMs > ELECTIONS_MS_MAX)) return undefined
  return `${leaderless} partitions are waiting for their first leader`
}

/** Whether it has durably stored all that preceded its leader's term, or cannot campaign anyway. */
export function hasCaughtUp({ raft, damage, isDormant }: LogReplica): boolean {
  if (damage !== undefined || isDormant) return true
  return raft.leader !== 0 && raft.term(raft.persisted) === raft.currentTerm
}

/**
 * Clients find a node through the map. If a rolling restart went on before that has the node's new
 * address, they could be left with old addresses only.
 */
export function addressReason(
  record: NodeRecord | undefined,
  location: NodeLocation,
  openMs: number
): string | undefined {
  if (record === undefined || hasAddressesOf(record, location) || openMs > ELECTIONS_MS_MAX)
    return undefined
  return 'the cluster map has an old address of this node'
}
