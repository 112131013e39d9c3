import { expect, test } from 'vitest'
import { assert } from '../../../../src/base/platform/assert.ts'
import { seededRandom } from '../../../../src/base/platform/random.ts'
import { seeds } from '../../../scale.ts'
import { Group, type Node } from '../../../support/raft/group.ts'
import { InvariantChecker } from '../../../support/raft/invariants.ts'
import { RandomMembershipChanges } from './membership-changes.ts'

// Swarm testing: each seed picks its own mix of message faults, slow disks, crashes, network
// partitions, snapshots, transfers, deferred followers and membership changes. Raft must stay safe
// throughout. Once the faults end, the group must make progress and converge, even if nobody
// releases the deferred followers, and removed replicas must be able to leave.

const ROUNDS = 100
const STEPS = 250

const ACTIONS = [
  'tick',
  'deliver',
  'overtake',
  'duplicate',
  'drop',
  'sync',
  'propose',
  'crash',
  'restart',
  'flush',
  'transfer',
  'step-down',
  'leader-gone',
  'campaign',
  'defer-followers',
  'release-followers',
  'deferral-consent',
  'change-members',
  'announce-members'
] as const
type Action = (typeof ACTIONS)[number]

const BASE_WEIGHTS: Readonly<Record<Action, number>> = {
  tick: 100,
  deliver: 160,
  overtake: 20,
  duplicate: 6,
  drop: 6,
  sync: 90,
  propose: 30,
  crash: 3,
  restart: 20,
  flush: 4,
  transfer: 1,
  'step-down': 1,
  'leader-gone': 1,
  campaign: 4,
  'defer-followers': 20,
  'release-followers': 4,
  'deferral-consent': 20,
  'change-members': 8,
  'announce-members': 4
}

/** The actions that make up a fault-free run; the others may be left out by a seed. */
const NEEDED: ReadonlySet<Action> = new Set(['tick', 'deliver', 'sync', 'propose', 'restart'])

/** Production limits, tiny windows, and one entry per message (paper, figure 8). */
const LIMITS = [
  {},
  { appendBytesMax: 60, inflightAppendsMax: 3, inflightBytesMax: 200, tailBytesMax: 120 },
  { appendBytesMax: 1, inflightAppendsMax: 4, tailBytesMax: 1 }
] as const

class Swarm {
  readonly group: Group
  readonly checker = new InvariantChecker()
  readonly #changes: RandomMembershipChanges
  readonly #random
  readonly #weights: number[]
  readonly #total: number
  /** The faults of the current round: broken links, hung disks and one fast clock. */
  readonly #brokenLinks = new Set<string>()
  readonly #hung = new Set<number>()
  #fastClock = 0
  #proposed = 0

  constructor(seed: string, replicas: number) {
    this.#random = seededRandom(`${seed}/actions`)
    const limits = LIMITS[this.#random.below(LIMITS.length)]
    this.group = new Group({
      seed,
      replicas,
      syncAtOnce: false,
      observer: this.checker,
      raft: {
        electionTicks: 4,
        heartbeatTicks: 1,
        ...limits
      }
    })
    this.checker.watch(this.group)
    this.#changes = new RandomMembershipChanges(
      this.group,
      this.checker,
      this.#random.fork('changes')
    )
    this.#weights = ACTIONS.map((action) => {
      if (NEEDED.has(action)) return BASE_WEIGHTS[action] * 2 ** this.#random.below(3)
      if (this.#random.below(3) === 0) return 0
      // Scale by 1/4 to 4, so that the seeds differ strongly.
      return BASE_WEIGHTS[action] * 2 ** (this.#random.below(5) - 2)
    })
    this.#total = this.#weights.reduce((sum, weight) => sum + weight, 0)
  }

  run(): void {
    for (let round = 0; round < ROUNDS; round++) {
      this.#chooseFaults()
      for (let i = 0; i < STEPS; i++) this.#act(this.#draw())
      // Real queues are bounded too, and drop.
      while (this.group.network.length > 100) this.group.drop(0)
    }
  }

  /** Ends all faults and checks that the group converges. */
  recover(): void {
    const { group } = this
    this.#brokenLinks.clear()
    this.#hung.clear()
    for (const node of group.nodes.values()) if (!node.alive) group.restart(node.id)
    let targetIndex = 0
    for (let tick = 0; tick < 100; tick++) {
      for (const node of group.nodes.values()) group.step(node.id, { type: 'tick' })
      this.#settle()
      const leader = group.leader()
      if (leader === undefined) continue
      const { joint } = leader.raft.configuration
      if (joint !== undefined) {
        // Raft leaves a joint configuration by itself once an incoming voter leads.
        const [to = 0] = joint.incoming
        if (!joint.incoming.includes(leader.id)) group.step(leader.id, { type: 'transfer', to })
        continue
      }
      if (targetIndex === 0 && group.propose(leader.id, 'the last'))
        targetIndex = leader.raft.status.lastIndex
      if (targetIndex === 0 || !this.#allApplied(leader, targetIndex)) continue
      expect(this.#changes.stuck(leader)).toEqual([])
      return
    }
    assert(false, 'no progress after the faults ended')
  }

  #allApplied({ raft }: Node, index: number): boolean {
    // A learner may have deleted itself already.
    const { members } = raft.configuration
    const states = members.flatMap(({ replica }) => this.group.nodes.get(replica)?.state ?? [])
    if (states.some(({ snapshot }) => snapshot.index < index)) return false
    for (const { items } of states) expect(items).toEqual(states[0]?.items)
    return true
  }

  #settle(): void {
    const { group } = this
    for (let i = 0; i < 20_000; i++) {
      let busy = false
      for (const node of group.nodes.values()) busy = group.sync(node) || busy
      if (group.network.length > 0) {
        group.deliver(0)
        busy = true
      }
      if (!busy) return
    }
    assert(false, 'the group never stops sending messages')
  }

  /** Faults last a whole round. Brief ones would be repaired before they could combine. */
  #chooseFaults(): void {
    const ids = [...this.group.nodes.keys()]
    this.#brokenLinks.clear()
    this.#hung.clear()
    this.#fastClock = this.#random.below(2) * this.#randomReplica()
    const side = new Set(ids.filter(() => this.#random.below(2) === 0))
    const oneWay = this.#random.below(3) === 0
    for (const id of ids) {
      if (this.#random.below(6) === 0) this.#hung.add(id)
      for (const other of ids) {
        const isCut = side.has(id) !== side.has(other) && (!oneWay || side.has(id))
        if (isCut) this.#brokenLinks.add(`${id}>${other}`)
      }
    }
    if (this.#random.below(2) === 0) this.#brokenLinks.clear()
  }

  #draw(): Action {
    let at = this.#random.below(Math.floor(this.#total * 100)) / 100
    for (let i = 0; i < ACTIONS.length; i++) {
      at -= this.#weights[i] as number
      if (at < 0) return ACTIONS[i] as Action
    }
    return 'tick'
  }

  #act(action: Action): void {
    const { group } = this
    const id = this.#randomReplica()
    const node = group.node(id)
    switch (action) {
      case 'tick':
        group.step(this.#random.below(2) === 0 && this.#fastClock > 0 ? this.#fastClock : id, {
          type: action
        })
        return
      case 'step-down':
      case 'leader-gone':
      case 'campaign':
        group.step(id, { type: action })
        return
      case 'defer-followers':
      case 'release-followers':
        group.step((group.leader() ?? node).id, { type: action })
        return
      case 'deferral-consent': {
        const consents = this.#random.below(4) > 0
        group.step((group.leader() ?? node).id, { type: action, from: id, consents })
        return
      }
      case 'deliver':
      case 'overtake':
      case 'duplicate':
      case 'drop':
        this.#movePacket(action)
        return
      case 'sync':
        if (!node.alive || this.#hung.has(id)) return
        for (let i = this.#random.below(4); i >= 0; i--) group.sync(node)
        return
      case 'propose':
        group.propose((group.leader() ?? node).id, `c${this.#proposed++}`)
        return
      case 'crash':
        if (node.alive) group.crash(id, this.#random.below(node.batches.length + 1))
        return
      case 'restart':
        if (!node.alive) group.restart(id)
        return
      case 'change-members':
        this.#changes.proposeChange()
        return
      case 'announce-members':
        this.#changes.announceMembers()
        return
      case 'flush':
        if (node.alive) group.flush(id, this.#random.below(4))
        return
      case 'transfer':
        group.step((group.leader() ?? node).id, { type: 'transfer', to: id })
    }
  }

  #movePacket(action: 'deliver' | 'overtake' | 'duplicate' | 'drop'): void {
    const { network } = this.group
    if (network.length === 0) return
    const at = this.#random.below(network.length)
    const packet = network[at]
    if (action === 'deliver') for (let i = this.#random.below(6); i >= 0; i--) this.#deliver(0)
    else if (action === 'overtake') this.#deliver(at)
    else if (action === 'drop') this.group.drop(at)
    else if (packet?.type === 'message') network.push(packet)
  }

  #randomReplica(): number {
    const ids = [...this.group.nodes.keys()]
    return ids[this.#random.below(ids.length)] as number
  }

  #deliver(at: number): void {
    const packet = this.group.network[at]
    if (packet === undefined) return
    const { from, to } = packet.type === 'message' ? packet.message : packet
    if (this.#brokenLinks.has(`${from}>${to}`)) this.group.drop(at)
    else this.group.deliver(at)
  }
}

const RUNS = [3, 4, 5].flatMap((replicas) => seeds(20, 0).map((seed) => ({ replicas, seed })))

test.each(RUNS)('$replicas replicas, seed $seed', ({ replicas, seed }) => {
  const swarm = new Swarm(`swarm-${replicas}-${seed}`, replicas)
  swarm.run()
  swarm.recover()
  expect(swarm.checker.leaders).toBeGreaterThan(0)
  expect(swarm.checker.committed).toBeGreaterThan(1)
})
