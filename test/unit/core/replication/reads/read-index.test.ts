import { expect, test } from 'vitest'
import { isQuorum } from '../../../../../src/core/raft/quorum.ts'
import type { Configuration } from '../../../../../src/core/raft/types.ts'
import type { ReplicaPort } from '../../../../../src/core/replication/partition/replica-port.ts'
import { ReadIndex } from '../../../../../src/core/replication/reads/read-index.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'

// A round asks just a quorum, and the other voters if it is late. Only the voters that it asked can
// confirm its reads.

type Member = Configuration['members'][number]

/** The shortest wait before the other voters are asked. */
const LATE_MS = 5

const voters = (...replicas: readonly number[]): Member[] =>
  replicas.map((replica) => ({ replica, node: `node${replica}`, voter: true }))
const learner = (replica: number): Member => ({ replica, node: `node${replica}`, voter: false })

/** A log that replica 1 leads, and whose members change. */
class Log {
  members: readonly Member[]
  /** The two sets of voters of a joint configuration. */
  halves: readonly (readonly number[])[] | undefined
  served = 0
  failed = 0
  readonly replica: ReplicaPort

  constructor(members: readonly Member[], group = 5) {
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
        const all = this.members.flatMap(({ voter, replica }) => (voter ? [replica] : []))
        return isQuorum(this.halves ?? [all], (replica) => replica === 1 || acks(replica))
      }
    }
    const log = { group, id: 1, raft, mayRead: true, states: { applied: { index: 7 } } }
    // The fake has only the members that ReadIndex uses.
    this.replica = { group, moves: 0, log } as unknown as ReplicaPort
  }
}

class Leader {
  readonly #sim = new Simulator('rounds')
  readonly #process = this.#sim.spawn('leader')
  isCutOff = false
  readonly #requests: string[] = []
  readonly #lastRounds = new Map<string, number>()
  readonly #rounds = new ReadIndex({
    clock: this.#process.clock,
    timers: this.#process.timers,
    links: { isSilent: () => this.isCutOff },
    wrapRead: (_, read) => read,
    scheduleTurn: () => {},
    sendConfirm: (node, round, groups) => {
      this.#lastRounds.set(node, round)
      this.#requests.push(`${node}: ${groups.map(({ group }) => group).join(' ')}`)
    }
  })

  /** Reads from `logs` in one turn. Like `wait` and `tick`, returns the requests that it causes. */
  read(...logs: readonly Log[]): string[] {
    for (const log of logs) {
      this.#rounds.request(log.replica, {
        run: () => void log.served++,
        fail: () => void log.failed++,
        isExpired: () => false
      })
    }
    return this.#endTurn()
  }

  wait(ms: number): string[] {
    this.#sim.runUntil(this.#sim.now + ms)
    return this.#endTurn()
  }

  tick(): string[] {
    this.#rounds.tick(this.#process.clock.monotonic())
    return this.#endTurn()
  }

  /** By default, `node` confirms all logs of the last round that asked it. */
  reply(node: number, options: { round?: number; failed?: readonly number[] } = {}): void {
    const { round = this.#lastRounds.get(`node${node}`) ?? 0, failed } = options
    this.#rounds.onReply(`node${node}`, round, new Set(failed), this.#process.clock.monotonic())
  }

  #endTurn(): string[] {
    this.#rounds.endTurn(this.#process.clock.monotonic())
    return this.#requests.splice(0)
  }
}

test.each([
  [[1], []],
  [[1, 2, 3], [2]],
  [
    [1, 2, 3, 4],
    [2, 3]
  ],
  [
    [1, 2, 3, 4, 5],
    [2, 3]
  ]
])('of the voters %j, a round asks only %j', (all, asked) => {
  const [leader, log] = [new Leader(), new Log(voters(...all))]
  expect(leader.read(log)).toEqual(asked.map((node) => `node${node}: 5`))
  for (const node of asked) {
    expect(log.served).toBe(0)
    leader.reply(node)
  }
  expect([log.served, leader.wait(100)]).toEqual([1, []])
})

test('a joint configuration needs a majority of both halves', () => {
  const [leader, log] = [new Leader(), new Log(voters(1, 2, 4, 3, 5))]
  log.halves = [
    [1, 2, 3],
    [1, 4, 5]
  ]
  expect(leader.read(log)).toEqual(['node2: 5', 'node4: 5'])
  leader.reply(2)
  expect(leader.wait(100)).toEqual(['node3: 5', 'node5: 5'])
  leader.reply(3)
  expect(log.served).toBe(0)
  leader.reply(5)
  expect(log.served).toBe(1)
})

test('a late round asks the other voters once, and no learner', () => {
  const [leader, log] = [new Leader(), new Log([learner(6), ...voters(1, 2, 3, 4, 5)])]
  expect(leader.read(log)).toEqual(['node2: 5', 'node3: 5'])
  expect(leader.wait(LATE_MS - 1)).toEqual([])
  expect(leader.wait(3)).toEqual(['node4: 5', 'node5: 5'])
  expect(leader.wait(100)).toEqual([])
  leader.reply(5)
  expect(log.served).toBe(0)
  leader.reply(2)
  expect(log.served).toBe(1)
})

test('each round has its own wait', () => {
  const leader = new Leader()
  leader.read(new Log(voters(1, 2, 3), 5))
  leader.wait(LATE_MS - 1)
  leader.read(new Log(voters(1, 2, 3), 6))
  expect(leader.wait(3)).toEqual(['node3: 5'])
  expect(leader.wait(LATE_MS)).toEqual(['node3: 6'])
})

test('a reply confirms only the logs that its round asked the node about', () => {
  const leader = new Leader()
  const [a, b] = [new Log(voters(1, 2, 3), 5), new Log(voters(1, 3, 2), 6)]
  expect(leader.read(a, b)).toEqual(['node2: 5', 'node3: 6'])
  expect(leader.wait(100)).toEqual(['node3: 5', 'node2: 6'])
  leader.reply(2, { round: 1 })
  expect([a.served, b.served]).toEqual([1, 0])
  leader.reply(2)
  expect([a.served, b.served]).toEqual([1, 1])
})

test('a reply does not confirm the logs that it lists as failed', () => {
  const leader = new Leader()
  const [a, b] = [new Log(voters(1, 2, 3), 5), new Log(voters(1, 2, 3), 6)]
  expect(leader.read(a, b)).toEqual(['node2: 5 6'])
  leader.reply(2, { failed: [5] })
  expect([a.served, b.served, leader.wait(100)]).toEqual([0, 1, ['node3: 5']])
})

test.each([
  [2, 3],
  [3, 2]
])('if node %i answers before node %i, it is asked first', (fast, slow) => {
  const [leader, log] = [new Leader(), new Log(voters(1, 2, 3))]
  leader.read(log)
  leader.wait(100)
  leader.reply(fast)
  leader.reply(slow)
  expect(leader.read(log)).toEqual([`node${fast}: 5`])
  expect(leader.wait(100)).toEqual([`node${slow}: 5`])
  leader.reply(slow)
  expect([log.served, leader.read(log)]).toEqual([2, [`node${slow}: 5`]])
})

test('a replica promoted after the round started does not count', () => {
  const [leader, log] = [new Leader(), new Log([learner(3), ...voters(1, 2)])]
  leader.read(log)
  log.members = voters(1, 2, 3)
  // Node 3 replies because the round asked it about other logs.
  leader.reply(3, { round: 1 })
  expect(log.served).toBe(0)
  leader.reply(2)
  expect(log.served).toBe(1)
})

test('a voter that was removed during the round does not count', () => {
  const [leader, log] = [new Leader(), new Log(voters(1, 2, 3))]
  expect([...leader.read(log), ...leader.wait(100)]).toEqual(['node2: 5', 'node3: 5'])
  log.members = voters(1, 2)
  leader.reply(3)
  expect(log.served).toBe(0)
  leader.reply(2)
  expect(log.served).toBe(1)
})

test('a read waits for voters that are only slow, and asks them ever less often', () => {
  const [leader, log] = [new Leader(), new Log(voters(1, 2, 3))]
  leader.read(log)
  let repeats = 0
  for (let i = 0; i < 80; i++) {
    leader.wait(100)
    if (leader.tick().length > 0) repeats++
  }
  leader.reply(2, { round: 1 })
  expect([repeats, log.served, log.failed]).toEqual([5, 1, 0])
})

test('if the voters are silent, a read is retried once and then fails', () => {
  const [leader, log] = [new Leader(), new Log(voters(1, 2, 3))]
  leader.isCutOff = true
  const both = ['node2: 5', 'node3: 5']
  expect([...leader.read(log), ...leader.wait(301)]).toEqual(both)
  expect([...leader.tick(), ...leader.wait(301), log.failed]).toEqual([...both, 0])
  expect([leader.tick(), log.failed, log.served]).toEqual([[], 1, 0])
})

test('a round that has been repeated still confirms its own reads, and no later ones', () => {
  const [leader, log] = [new Leader(), new Log(voters(1, 2, 3))]
  leader.read(log)
  leader.wait(400)
  leader.tick()
  leader.read(log)
  leader.reply(2, { round: 1 })
  expect([log.served, log.failed]).toEqual([1, 0])
})
