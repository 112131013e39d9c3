import { expect, test } from 'vitest'
import type { Member } from '../../../src/protocol/cluster-map.ts'
import { encodeConfiguration } from '../../../src/raft/codec.ts'
import type { Replica } from '../../../src/replication/replica.ts'
import { SimulatedCluster } from '../../../src/simulation/cluster.ts'
import type { SimulatedNode } from '../../../src/simulation/node.ts'
import { Simulator } from '../../../src/simulation/simulator.ts'

// Goal: the oracle of members sees the breach each of its rules is there for. Method: the rules are
// shown a step that no sound replica takes.

interface Fixture {
  readonly cluster: SimulatedCluster
  readonly leader: SimulatedNode
  readonly replica: Replica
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
  const leader = cluster.nodes.find(({ server }) => server?.host.get(1)?.isLeader)
  const replica = leader?.server?.host.get(1)
  if (leader === undefined || replica === undefined) throw new Error('nobody leads')
  return { cluster, leader, replica }
}

/** The leader is about to append that it has other members. */
function changeMembers(
  { cluster, leader, replica }: Fixture,
  members: readonly Member[]
): () => void {
  const { currentTerm, status } = replica.raft
  const entry = {
    index: status.lastIndex + 1,
    term: currentTerm,
    kind: 'configuration',
    data: encodeConfiguration({ members })
  } as const
  const nothing = { messages: [], messagesAfterPersist: [], committed: [], snapshotsNeeded: [] }
  const ready = { ...nothing, entries: [entry], hardState: undefined, reset: undefined }
  return () => cluster.invariants.observerOf(leader).onReady(replica, ready)
}

test('one voter less, and another learner, are left alone', () => {
  const fixture = setUp('one')
  const kept = fixture.replica.raft.configuration.members.slice(0, 2)
  expect(
    changeMembers(fixture, [...kept, { replica: 99, node: 'node9', voter: false }])
  ).not.toThrow()
})

test('two voters at once', () => {
  const fixture = setUp('two')
  const { members } = fixture.replica.raft.configuration
  expect(changeMembers(fixture, members.slice(0, 1))).toThrow(/changes 2 voters at once/)
})

test('a change by a leader that has committed nothing in its term', () => {
  const fixture = setUp('early')
  const { raft } = fixture.replica
  Object.defineProperty(raft, 'committedInTerm', { value: false })
  expect(changeMembers(fixture, raft.configuration.members.slice(0, 2))).toThrow(
    /before it has committed/
  )
})

test('a vote for a replica that has not heard that it is a member', () => {
  const fixture = setUp('unheard')
  const { members } = fixture.replica.raft.configuration
  const stranger = { replica: 99, node: 'node9', voter: true }
  expect(changeMembers(fixture, [...members, stranger])).toThrow(
    /gives 99 a vote, which has not heard/
  )
})

test('a replica that goes and is needed', () => {
  const { cluster, leader, replica } = setUp('goes')
  const { onEvent } = cluster.invariants.observerOf(leader)
  expect(() => onEvent(replica, 'leave')).toThrow(/goes, and has a vote/)
})

test('a replica on two nodes, and one that has forgotten its promises', () => {
  const { cluster, leader, replica } = setUp('twice')
  const other = cluster.nodes.find((node) => node !== leader) as SimulatedNode
  expect(() => cluster.invariants.observerOf(other).onOpened(replica)).toThrow(
    /is on node\d and node\d/
  )
  Object.defineProperty(replica.raft, 'currentTerm', { value: 0 })
  expect(() => cluster.invariants.observerOf(leader).onOpened(replica)).toThrow(/begins anew/)
})
