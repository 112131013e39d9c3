import { expect, test } from 'vitest'
import { isMajority } from '../../../../src/core/raft/quorum.ts'
import type { Configuration } from '../../../../src/core/raft/types.ts'
import { ReadIndex } from '../../../../src/core/replication/read-index.ts'
import type { Replica } from '../../../../src/core/replication/replica.ts'

// Only the voters that a round queried can confirm its reads.

type Member = Configuration['members'][number]

const voter = (replica: number): Member => ({ replica, node: `node${replica}`, voter: true })

/** A leader, replica 1, of a group whose members change. */
class Fixture {
  members: readonly Member[]
  readonly requests: string[] = []
  served = 0
  failed = 0
  readonly rounds = new ReadIndex({
    wrapRead: (_, read) => read,
    scheduleTurn: () => {},
    sendConfirm: (node, round, groups) =>
      void this.requests.push(`${node} ${round} ${groups.length}`)
  })
  readonly #replica: Replica

  constructor(members: readonly Member[]) {
    this.members = members
    const self = this
    const raft = {
      isLeader: true,
      currentTerm: 3,
      commit: 7,
      committedInTerm: true,
      get configuration() {
        return { members: self.members }
      },
      isQuorum: (acks: (replica: number) => boolean) => {
        const voters = self.members.flatMap((member) => (member.voter ? [member.replica] : []))
        return isMajority(voters, (replica) => replica === 1 || acks(replica))
      }
    }
    const replica = {
      group: 5,
      id: 1,
      raft,
      mayServe: true,
      state: { applied: { index: 7 } }
    }
    // The fake has only the members that ReadIndex uses.
    this.#replica = replica as unknown as Replica
  }

  read(): void {
    this.rounds.request(this.#replica, {
      run: () => void this.served++,
      fail: () => void this.failed++,
      isExpired: () => false
    })
    this.rounds.endTurn(0)
  }

  /** Delivers a reply in which `node` confirms all groups. */
  reply(node: number): void {
    this.rounds.onReply(`node${node}`, 1, new Set(), 1)
  }
}

test('a majority of the queried voters confirms a read', () => {
  const fixture = new Fixture([voter(1), voter(2), voter(3)])
  fixture.read()
  expect([fixture.requests, fixture.served]).toEqual([['node2 1 1', 'node3 1 1'], 0])
  fixture.reply(3)
  expect(fixture.served).toBe(1)
})

test('a replica promoted after the round started does not count', () => {
  const fixture = new Fixture([voter(1), voter(2), { ...voter(3), voter: false }])
  fixture.read()
  fixture.members = [voter(1), voter(2), voter(3)]
  // Node 3 replies because the round queried it about other groups.
  fixture.reply(3)
  expect(fixture.served).toBe(0)
  fixture.reply(2)
  expect(fixture.served).toBe(1)
})

test('an unconfirmed read is retried once and then fails', () => {
  const fixture = new Fixture([voter(1), voter(2), voter(3)])
  fixture.read()
  fixture.rounds.tick(300)
  fixture.rounds.endTurn(300)
  expect([fixture.requests.length, fixture.failed]).toEqual([4, 0])
  fixture.rounds.tick(600)
  fixture.rounds.endTurn(600)
  expect([fixture.requests.length, fixture.failed, fixture.served]).toEqual([4, 1, 0])
})

test('a voter that was removed during the round does not count', () => {
  const fixture = new Fixture([voter(1), voter(2), voter(3)])
  fixture.read()
  fixture.members = [voter(1), voter(2)]
  fixture.reply(3)
  expect(fixture.served).toBe(0)
  fixture.reply(2)
  expect(fixture.served).toBe(1)
})
