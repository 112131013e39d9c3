import { expect, test } from 'vitest'
import { isMajority } from '../../../src/raft/quorum.ts'
import type { Configuration } from '../../../src/raft/types.ts'
import { ReadRounds } from '../../../src/replication/read-index.ts'
import type { Replica } from '../../../src/replication/replica.ts'

// Goal: a read is confirmed by those alone who were asked whether they follow its leader.

type Member = Configuration['members'][number]

const voter = (replica: number): Member => ({ replica, node: `node${replica}`, voter: true })

/** A leader, replica 1, of a group whose members change. */
class Scene {
  members: readonly Member[]
  readonly asked: string[] = []
  served = 0
  failed = 0
  readonly rounds = new ReadRounds({
    sendConfirm: (node, round, groups) => void this.asked.push(`${node} ${round} ${groups.length}`)
  })
  readonly #replica: Replica

  constructor(members: readonly Member[]) {
    this.members = members
    const scene = this
    const raft = {
      isLeader: true,
      currentTerm: 3,
      commit: 7,
      get configuration() {
        return { members: scene.members }
      },
      isQuorum: (acks: (replica: number) => boolean) => {
        const voters = scene.members.flatMap((member) => (member.voter ? [member.replica] : []))
        return isMajority(voters, (replica) => replica === 1 || acks(replica))
      }
    }
    const replica = {
      group: 5,
      id: 1,
      raft,
      whenApplied: (_: number, read: ReadWait) => read.run()
    }
    // What a round needs of its replica.
    this.#replica = replica as unknown as Replica
  }

  read(): void {
    this.rounds.request(this.#replica, {
      run: () => void this.served++,
      fail: () => void this.failed++,
      isOver: () => false
    })
    this.rounds.endTurn(0)
  }

  /** `node` confirms all groups it was asked about. */
  reply(node: number): void {
    this.rounds.onReply(`node${node}`, 1, new Set(), 1)
  }
}

type ReadWait = Parameters<ReadRounds['request']>[1]

test('a majority that was asked confirms a read', () => {
  const on = new Scene([voter(1), voter(2), voter(3)])
  on.read()
  expect([on.asked, on.served]).toEqual([['node2 1 1', 'node3 1 1'], 0])
  on.reply(3)
  expect(on.served).toBe(1)
})

test('who became a voter after the question has not answered it', () => {
  const on = new Scene([voter(1), voter(2), { ...voter(3), voter: false }])
  on.read()
  on.members = [voter(1), voter(2), voter(3)]
  // It was asked about other groups in the same round.
  on.reply(3)
  expect(on.served).toBe(0)
  on.reply(2)
  expect(on.served).toBe(1)
})

test('a read that nobody confirms is asked for once more, and then given back', () => {
  const on = new Scene([voter(1), voter(2), voter(3)])
  on.read()
  on.rounds.tick(300)
  on.rounds.endTurn(300)
  expect([on.asked.length, on.failed]).toEqual([4, 0])
  on.rounds.tick(600)
  on.rounds.endTurn(600)
  expect([on.asked.length, on.failed, on.served]).toEqual([4, 1, 0])
})
