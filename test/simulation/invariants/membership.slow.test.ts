import { expect, test } from 'vitest'
import type { Member } from '../../../src/base/protocol/cluster/map.ts'
import { encodeConfiguration } from '../../../src/core/raft/codec.ts'
import { enterJoint, votersOf } from '../../../src/core/raft/configuration.ts'
import type { LogReplica } from '../../../src/core/replication/log/log-replica.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: each membership invariant detects its violation. Method: report steps that a correct
// replica never takes.

interface Fixture {
  readonly cluster: SimulatedCluster
  readonly leader: SimulatedNode
  readonly replica: LogReplica
}

function setUp(seed: string): Fixture {
  const cluster = new SimulatedCluster(new Simulator(`members ${seed}`), {
    nodes: 3,
    replicas: 3,
    partitions: 1,
    clients: 0,
    limits: {}
  })
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  cluster.run(1_000)
  const leader = cluster.nodes.find(({ server }) => server?.nodeReplicas.logOf(1)?.isLeader)
  const replica = leader?.server?.nodeReplicas.logOf(1)
  if (leader === undefined || replica === undefined) throw new Error('there is no leader')
  return { cluster, leader, replica }
}

/** Returns a function that reports a configuration entry appended by the leader. */
function changeMembers(
  { cluster, leader, replica }: Fixture,
  members: readonly Member[],
  incoming?: readonly number[]
): () => void {
  const { currentTerm, status } = replica.raft
  const entry = {
    index: status.lastIndex + 1,
    term: currentTerm,
    kind: 'configuration',
    data: encodeConfiguration(incoming ? enterJoint(members, incoming) : { members })
  } as const
  const nothing = { messages: [], messagesAfterPersist: [], committed: [], snapshotsNeeded: [] }
  const ready = { ...nothing, entries: [entry], hardState: undefined, reset: undefined }
  return () => cluster.invariants.observerOf(leader).onReady(replica, ready)
}

test('accepts removing one voter and adding a learner', () => {
  const fixture = setUp('one')
  const kept = fixture.replica.raft.configuration.members.slice(0, 2)
  expect(
    changeMembers(fixture, [...kept, { replica: 99, node: 'node9', voter: false }])
  ).not.toThrow()
})

test('detects a change of two voters at once', () => {
  const fixture = setUp('two')
  const { members } = fixture.replica.raft.configuration
  expect(changeMembers(fixture, members.slice(0, 1))).toThrow(/changes 2 voters at once/)
})

test('accepts a joint configuration only from the current voters', () => {
  const fixture = setUp('joint')
  const { id, raft } = fixture.replica
  const { members } = raft.configuration
  expect(changeMembers(fixture, members, [id])).not.toThrow()
  expect(changeMembers(fixture, members.slice(0, 2), [id])).toThrow(/other outgoing voters/)
})

test('detects a joint configuration that is left too early or for other voters', () => {
  const fixture = setUp('leaves')
  const { raft } = fixture.replica
  const { members } = raft.configuration
  const stranger = { replica: 99, node: 'node9', voter: false }
  const pretend = (incoming: readonly number[]): void => {
    const configuration = enterJoint([...members, stranger], incoming)
    raft.snapshotMetadataAt = (index) => ({ index, term: 1, configuration })
  }
  pretend(votersOf(members.slice(0, 1)))
  expect(changeMembers(fixture, members.slice(0, 1))).not.toThrow()
  expect(changeMembers(fixture, members.slice(0, 2))).toThrow(/neither of its halves/)
  pretend([99])
  expect(changeMembers(fixture, members)).toThrow(/before majorities of both halves/)
})

test('detects a change by a leader that has not committed in its term', () => {
  const fixture = setUp('early')
  const { raft } = fixture.replica
  Object.defineProperty(raft, 'committedInTerm', { value: false })
  expect(changeMembers(fixture, raft.configuration.members.slice(0, 2))).toThrow(
    /before it has committed/
  )
})

test('detects the promotion of a replica that lacks its membership entry', () => {
  const fixture = setUp('unheard')
  const { members } = fixture.replica.raft.configuration
  const stranger = { replica: 99, node: 'node9', voter: true }
  expect(changeMembers(fixture, [...members, stranger])).toThrow(
    /promotes replica 99 before that replica has stored the entry/
  )
})

test('detects the deletion of a voter', () => {
  const { cluster, leader, replica } = setUp('goes')
  const { onEvent } = cluster.invariants.observerOf(leader)
  expect(() => onEvent(replica, 'leave')).toThrow(/is deleted while it is a voter/)
})

test('detects a replica on two nodes and a replica that lost its term', () => {
  const { cluster, leader, replica } = setUp('twice')
  const other = cluster.nodes.find((node) => node !== leader) as SimulatedNode
  expect(() => cluster.invariants.observerOf(other).onOpened(replica)).toThrow(
    /exists on two nodes, node\d and node\d/
  )
  Object.defineProperty(replica.raft, 'currentTerm', { value: 0 })
  expect(() => cluster.invariants.observerOf(leader).onOpened(replica)).toThrow(
    /below its earlier term/
  )
})
