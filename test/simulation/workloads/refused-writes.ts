import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand } from '../../../src/base/protocol/commands/command.ts'
import { groupOf } from '../../../src/client/routing/calls/transaction-plan.ts'
import type { ReplyContent } from '../../../src/core/replication/replies.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { awaitRecovery, electionTimeoutMs } from '../harness/liveness.ts'
import type { Shape } from '../harness/shape.ts'

const KEY = 'refused'
const COMMAND = {
  session: 'f'.repeat(32),
  seq: 1,
  ackedUpTo: 0,
  operation: { type: 'put', key: utf8(KEY), value: utf8('v') }
} as const
/** How long the leader stays deaf at most, and how long the next may take to apply its entry. */
const ELECTION_TIMEOUTS = 3

/**
 * Goal: a write that a leader rejects never takes effect. Method: make the leader deaf to its
 * peers, so that they store the entry and it steps down without knowing that. The write bypasses
 * the client, whose retries would hide the rejection. Requires a cluster that has recovered.
 */
export function checkRefusedWrite(cluster: SimulatedCluster, { partitions, limits }: Shape): void {
  const { intactNodes, invariants, network, nodes } = cluster
  const group = groupOf(utf8(KEY), partitions)
  const leader = intactNodes.find(({ server }) => server?.nodeReplicas.get(group)?.isLeader)
  const replica = leader?.server?.nodeReplicas.get(group)
  if (leader === undefined || replica === undefined) return
  const peers = nodes.map(({ name }) => name)
  const heal = network.partition(peers, [leader.name], 'one')
  const replies: ReplyContent[] = []
  const command = encodeCommand({ ...COMMAND, knownApplied: replica.state.applied.index })
  replica.mutate(command, { respond: (reply) => void replies.push(reply), isExpired: () => false })
  const waitMs = ELECTION_TIMEOUTS * electionTimeoutMs(cluster, limits)
  cluster.runTo(waitMs, () => replies.length > 0)
  heal()
  awaitRecovery(cluster, limits)
  const [reply] = replies
  if (reply?.outcome !== 'rejected') return
  if (cluster.runTo(waitMs, () => invariants.transactions.keys.revisionOf(KEY) > 0))
    throw new Violation(`${leader.name} rejected a put with ${reply.code}, but it took effect`)
}
