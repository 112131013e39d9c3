import { expect, test } from 'vitest'
import { utf8Text } from '../../../../src/base/protocol/bytes.ts'
import type { ReplicaId } from '../../../../src/base/protocol/ids.ts'
import { combineLosses, covers, lossBeyond, UNKNOWN_INDEX } from '../../../../src/core/raft/loss.ts'
import type { Loss, Message } from '../../../../src/core/raft/types.ts'
import { scaled } from '../../../scale.ts'
import { Group, type Node } from '../../../support/raft/group.ts'

// Replicas that have lost log records must keep the promises that those records stood for.

/** What a replica loses: nothing, known entries, entries of unknown number, or also its term. */
const DAMAGES = ['none', 'entries', 'end', 'all'] as const
type Damage = (typeof DAMAGES)[number]

const newGroup = (replicas: number): Group =>
  new Group({ seed: 'loss', replicas, syncAtOnce: true })

/** Delivers the packets between `side`, and drops the others. */
function exchange(group: Group, side: readonly ReplicaId[]): void {
  for (let packet = group.network[0]; packet !== undefined; packet = group.network[0]) {
    const { from, to } = packet.type === 'message' ? packet.message : packet
    if (side.includes(from) && side.includes(to)) group.deliver(0)
    else group.drop(0)
  }
}

function run(group: Group, side: readonly ReplicaId[], ticks: number): void {
  for (let tick = 0; tick < ticks; tick++) {
    for (const id of side) group.step(id, { type: 'tick' })
    exchange(group, side)
  }
}

function elect(group: Group, id: ReplicaId, side: readonly ReplicaId[]): boolean {
  group.step(id, { type: 'campaign' })
  exchange(group, side)
  return group.node(id).raft.isLeader
}

/** Restarts the replica with what it had stored when the group began. */
function restart(group: Group, id: ReplicaId, damage: Damage): void {
  const node = group.node(id)
  const log = node.durableLog
  group.crash(id, 0)
  const known = { isTermLost: false, lastIndex: log.last, lastTerm: log.term(log.last) ?? 0 }
  if (damage === 'all') log.hardState = { term: 1, vote: 0 }
  const unknown = { lastIndex: UNKNOWN_INDEX, lastTerm: log.hardState.term }
  if (damage !== 'none') {
    log.list = []
    node.loss = damage === 'entries' ? known : { ...unknown, isTermLost: damage === 'all' }
  }
  group.restart(id)
}

const hasWrite = ({ writtenLog }: Node): boolean =>
  writtenLog.list.some(({ data }) => utf8Text(data) === 'write')

function subsets(ids: readonly ReplicaId[]): readonly ReplicaId[][] {
  return Array.from({ length: 2 ** ids.length }, (_, bits) => ids.filter((_, i) => (bits >> i) & 1))
}

function damagesOf(count: number): readonly Damage[][] {
  return count === 0
    ? [[]]
    : damagesOf(count - 1).flatMap((rest) => DAMAGES.map((damage) => [damage, ...rest]))
}

/** Replica 1 commits a write on `holders`, and then all replicas restart. */
function afterDamage(holders: readonly ReplicaId[], damages: readonly Damage[]): Group {
  const group = newGroup(damages.length)
  expect(elect(group, 1, [...group.nodes.keys()])).toBe(true)
  group.propose(1, 'write')
  exchange(group, holders)
  expect(group.node(1).state.items).toEqual(['write'])
  for (const [i, damage] of damages.entries()) restart(group, i + 1, damage)
  return group
}

test.each(scaled([3], [3, 4]))('no leader of %i replicas lacks a committed entry', (count) => {
  const ids = Array.from({ length: count }, (_, i) => i + 1)
  const majorities = subsets(ids).filter(({ length }) => 2 * length > count)
  let elections = 0
  for (const holders of majorities.filter((some) => some.includes(1) && some.includes(2))) {
    for (const damages of damagesOf(count)) {
      for (const side of majorities) {
        for (const candidate of side) {
          const group = afterDamage(holders, damages)
          run(group, ids, 2)
          if (!elect(group, candidate, side)) continue
          elections++
          const situation = JSON.stringify({ holders, damages, side, candidate })
          expect(hasWrite(group.node(candidate)), situation).toBe(true)
        }
      }
    }
  }
  expect(elections).toBeGreaterThan(100)
})

test('one intact copy repairs all replicas, if a majority knows where its log ended', () => {
  const ids = [1, 2, 3]
  for (const damages of damagesOf(3)) {
    const known = damages.filter((damage) => damage === 'none' || damage === 'entries')
    if (!damages.includes('none') || known.length < 2) continue
    const group = afterDamage(ids, damages)
    run(group, ids, 100)
    const outcomes = ids.map((id) => [group.node(id).state.items, group.node(id).raft.loss])
    expect(outcomes, `${damages}`).toEqual(ids.map(() => [['write'], undefined]))
  }
})

test('a lost entry that no other replica has was not committed, and blocks no election', () => {
  const group = newGroup(3)
  elect(group, 1, [1, 2, 3])
  group.propose(1, 'write')
  exchange(group, [1])
  for (const id of [2, 3]) restart(group, id, 'none')
  const log = group.node(1).durableLog
  group.crash(1, 0)
  group.node(1).loss = { isTermLost: false, lastIndex: log.last, lastTerm: log.hardState.term }
  log.list.pop()
  group.restart(1)
  expect(elect(group, 1, [1, 2])).toBe(false)
  expect(elect(group, 1, [1, 2, 3])).toBe(true)
})

test('a leader that remains in office sends acknowledged entries again', () => {
  const group = newGroup(3)
  elect(group, 1, [1, 2, 3])
  group.propose(1, 'write')
  run(group, [1, 2, 3], 4)
  restart(group, 3, 'entries')
  run(group, [1, 2, 3], 100)
  expect(group.node(3).state.items).toEqual(['write'])
})

/** Replica 3 votes for 2, which replaces the leader 1 unnoticed, and then loses that vote. */
function afterLostVote(replicas: number, voters: readonly ReplicaId[]): Group {
  const group = newGroup(replicas)
  const ids = [...group.nodes.keys()]
  elect(group, 1, ids)
  for (const id of voters) restart(group, id, 'none')
  const { hardState, list } = group.node(3).durableLog.copy()
  expect(elect(group, 2, voters)).toBe(true)
  group.crash(3, 0)
  Object.assign(group.node(3).durableLog, { hardState, list })
  group.node(3).loss = { isTermLost: true, lastIndex: 0, lastTerm: 0 }
  group.restart(3)
  return group
}

test('a replica that has lost its term does not help the former leader to commit', () => {
  const group = afterLostVote(3, [2, 3])
  group.propose(1, 'write')
  run(group, [1, 3], 100)
  expect(group.node(1).state.items).toEqual([])
  expect(group.node(3).raft.awaitedMembers).toEqual([2])
})

test('a replica that has lost its vote does not vote in that term again', () => {
  const group = afterLostVote(3, [2, 3])
  const { term } = group.node(2).raft.status
  const last = { lastIndex: 100, lastTerm: term, transfer: true }
  const message: Message = { type: 'vote', from: 1, to: 3, term, ...last }
  for (const side of [[1, 3], [2, 3], [3]]) {
    group.step(3, { type: 'tick' })
    group.step(3, { type: 'tick' })
    exchange(group, side)
    group.step(3, { type: 'receive', message })
    expect(group.node(3).durableLog.hardState).not.toEqual({ term, vote: 1 })
  }
  expect(group.node(3).raft.status.term).toBeGreaterThan(term)
})

test('term recovery waits for planned members, but not for removed ones', () => {
  const group = afterLostVote(5, [2, 3, 4])
  run(group, [1, 2, 3, 4], 4)
  expect(group.node(3).raft.loss?.isTermLost).toBe(true)
  group.step(3, { type: 'member-removed', replica: 5 })
  group.step(3, { type: 'tick', planned: [{ replica: 6, node: 'node6', voter: true }] })
  expect(group.node(3).raft.loss?.isTermLost).toBe(true)
  group.step(3, { type: 'tick' })
  expect(group.node(3).raft.loss).toBeUndefined()
})

test.each([
  ['itself', 'node3'],
  ['a member that has answered', 'node1']
])('term recovery does not wait for a replica that is planned in place of %s', (_, node) => {
  const group = afterLostVote(5, [2, 3, 4])
  run(group, [1, 2, 3, 4], 4)
  group.step(3, { type: 'member-removed', replica: 5 })
  group.step(3, { type: 'tick', planned: [{ replica: 6, node, voter: true }] })
  expect(group.node(3).raft.loss).toBeUndefined()
})

test('term recovery waits for the replica that is planned in place of a removed one', () => {
  const group = afterLostVote(5, [2, 3, 4])
  run(group, [1, 2, 3, 4], 4)
  group.step(3, { type: 'member-removed', replica: 5 })
  group.step(3, { type: 'tick', planned: [{ replica: 6, node: 'node5', voter: true }] })
  expect(group.node(3).raft.loss?.isTermLost).toBe(true)
})

test('a combined loss is covered only by logs that cover both of its parts', () => {
  const ends = [1, 2, 3].flatMap((lastTerm) =>
    [1, 2, 3].map((lastIndex) => ({ lastIndex, lastTerm }))
  )
  const losses = [...ends, { lastIndex: UNKNOWN_INDEX, lastTerm: 2 }].flatMap((end): Loss[] =>
    [false, true].map((isTermLost) => ({ ...end, isTermLost }))
  )
  for (const [a, b] of losses.flatMap((one) => losses.map((other) => [one, other]))) {
    for (const { lastIndex, lastTerm } of ends) {
      if (!covers(combineLosses(a, b), lastIndex, lastTerm)) continue
      expect([a, b].every((loss) => covers(loss, lastIndex, lastTerm))).toBe(true)
    }
  }
})

test('committed entries make up for lost entries, but not for a lost term', () => {
  const loss = { isTermLost: false, lastIndex: 9, lastTerm: 3 }
  const log = { lastIndex: 9, lastTerm: 2, commit: 9 }
  expect(lossBeyond(loss, log)).toBeUndefined()
  expect(lossBeyond(loss, { ...log, commit: 8 })).toBe(loss)
  expect(lossBeyond({ ...loss, isTermLost: true }, log)?.isTermLost).toBe(true)
  const unknown = { isTermLost: true, lastIndex: UNKNOWN_INDEX, lastTerm: 0 }
  expect(lossBeyond(unknown, log)).toBe(unknown)
})
