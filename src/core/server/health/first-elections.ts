import type { LogReplica } from '../../replication/log/log-replica.ts'

/** How long readiness waits for the first elections, which are slow if many nodes start at once. */
const ELECTIONS_MS_MAX = 30_000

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
