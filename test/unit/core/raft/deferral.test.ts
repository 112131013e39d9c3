import { describe, expect, test } from 'vitest'
import type { Message } from '../../../../src/core/raft/types.ts'
import { LIMITS } from '../../../support/raft/limits.ts'
import { appends, bytes, idleLeader, SingleReplica, three, voters } from './single-replica.ts'

const receiversOf = (messages: readonly Message[]): number[] =>
  appends(messages)
    .filter(({ entries }) => entries.length > 0)
    .map(({ to }) => to)

/** A leader whose followers all consent. `winners` have committed its last entry. */
function afterRace(winners: readonly number[], setup: Parameters<typeof idleLeader>[0] = {}) {
  const solo = idleLeader(setup)
  const { raft } = solo
  for (const { replica: from } of raft.configuration.members)
    raft.step({ type: 'deferral-consent', from, consents: true })
  raft.propose(bytes(1))
  solo.sync()
  for (const winner of winners) solo.acknowledge(winner, raft.status.lastIndex)
  solo.takeSent()
  return solo
}

function receiversOfNextEntry(solo: SingleReplica): number[] {
  solo.raft.step({ type: 'defer-followers' })
  solo.raft.propose(bytes(1))
  return receiversOf(solo.takeSent())
}

describe('new entries go only to', () => {
  test.each([2, 3])('the follower that has committed the last one (%i)', (winner) => {
    expect(receiversOfNextEntry(afterRace([winner]))).toEqual([winner])
  })

  test('a majority, even if more followers have kept up', () => {
    expect(receiversOfNextEntry(afterRace([2, 3, 4], { members: voters(5) }))).toEqual([3, 4])
  })

  test('the follower that does not consent, if that one has kept up', () => {
    const solo = afterRace([2, 3])
    solo.raft.step({ type: 'deferral-consent', from: 2, consents: false })
    expect(receiversOfNextEntry(solo)).toEqual([2])
  })

  test('a majority and the learners', () => {
    const members = [...three, { replica: 4, node: 'n4', voter: false }]
    expect(receiversOfNextEntry(afterRace([3, 4], { members }))).toEqual([3, 4])
  })

  test('a majority of each half of a joint configuration', () => {
    const joint = { outgoing: [1, 2, 3], incoming: [4, 5, 6] }
    const solo = afterRace([2, 3, 4, 5, 6], { members: voters(6), joint })
    expect(receiversOfNextEntry(solo)).toEqual([3, 5, 6])
  })
})

describe('a deferred follower gets its entries in one append', () => {
  const CAUSES: Record<string, (solo: SingleReplica) => void> = {
    'it is released': ({ raft }) => raft.step({ type: 'release-followers' }),
    'it withdraws its consent': ({ raft }) =>
      raft.step({ type: 'deferral-consent', from: 3, consents: false }),
    'it is to lead': ({ raft }) => raft.step({ type: 'transfer', to: 3 }),
    'an entry has no commands': ({ raft }) => raft.propose(bytes(0), 'empty'),
    'they fill half of the memory': ({ raft }) => raft.propose(bytes(500))
  }

  test.each(Object.keys(CAUSES))('when %s', (cause) => {
    const solo = afterRace([2], { options: { tailBytesMax: 1_000 } })
    const first = solo.raft.status.lastIndex + 1
    for (let i = 0; i < 3; i++) expect(receiversOfNextEntry(solo)).toEqual([2])
    CAUSES[cause]?.(solo)
    const [append, ...others] = appends(solo.takeSent()).filter(({ to }) => to === 3)
    expect(append?.entries).toHaveLength(solo.raft.status.lastIndex + 1 - first)
    expect(others).toEqual([])
  })
})

describe('a pre-vote request with a shorter log', () => {
  const SHORTER = { type: 'pre-vote', term: 2, lastIndex: 2, lastTerm: 1, transfer: false } as const

  /** Follows replica 2, and has the entries up to 4. */
  function follower(replicas: number, commit: number): SingleReplica {
    const solo = new SingleReplica({ members: voters(replicas), log: [1, 1, 1] })
    solo.receive(2, { type: 'heartbeat', term: 1, commit })
    return solo
  }

  test.each([
    { replicas: 3, commit: 2, role: 'pre-candidate' },
    { replicas: 5, commit: 3, role: 'pre-candidate' },
    { replicas: 5, commit: 2, role: 'follower' }
  ])('starts a campaign only if its sender cannot win: %o', ({ replicas, commit, role }) => {
    const solo = follower(replicas, commit)
    solo.raft.step({ type: 'leader-gone' })
    solo.receive(3, SHORTER)
    expect(solo.raft.status.role).toBe(role)
  })

  test('starts a campaign only after an election timeout of silence', () => {
    const solo = follower(3, 4)
    solo.tick(LIMITS.electionTicks - 1)
    solo.receive(3, SHORTER)
    expect(solo.raft.status.role).toBe('follower')
    solo.tick(1)
    solo.receive(3, SHORTER)
    expect(solo.raft.status.role).toBe('pre-candidate')
  })

  test('starts none on a passive replica', () => {
    const solo = follower(3, 4)
    solo.raft.step({ type: 'leader-gone' })
    solo.raft.step({ type: 'tick', isPassive: true })
    solo.receive(3, SHORTER)
    expect(solo.raft.status.role).toBe('follower')
  })
})

test.each([
  { lastIndex: 2, role: 'pre-candidate' },
  { lastIndex: 3, role: 'follower' }
])('a pre-candidate yields to a higher id only for a longer log: %o', ({ lastIndex, role }) => {
  const solo = new SingleReplica({ members: voters(5), log: [1] })
  solo.raft.step({ type: 'campaign' })
  solo.receive(2, { type: 'pre-vote', term: 2, lastIndex, lastTerm: 1, transfer: false })
  expect(solo.raft.status.role).toBe(role)
})
