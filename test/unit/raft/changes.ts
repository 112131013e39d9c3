import { mayLeave, type Position } from '../../../src/placement/membership-change.ts'
import type { Random } from '../../../src/platform/random.ts'
import type { Member } from '../../../src/protocol/cluster-map.ts'
import type { Group, Node } from './group.ts'
import type { Oracle } from './oracle.ts'

const REPLICAS_MAX = 7
const TOLD_MAX = 20

interface Told extends Position {
  readonly members: readonly Member[]
}

/**
 * Members come and go at random: whatever leaders may ask for, by however old a map, and whoever
 * may leave, by however late a word of what its group once was.
 */
export class Changes {
  readonly #group: Group
  readonly #oracle: Oracle
  readonly #random: Random
  readonly #told: Told[] = []

  constructor(group: Group, oracle: Oracle, random: Random) {
    this.#group = group
    this.#oracle = oracle
    this.#random = random
  }

  /** The leader asks for other members. */
  ask(): void {
    const leader = this.#group.leader()
    if (leader === undefined) return
    const { members } = leader.raft.configuration
    const next = this.#next(leader, members)
    if (next?.some(({ voter }) => voter)) this.#group.change(leader.id, next)
  }

  /** Somebody says who is in the group as far as it knows, and somebody hears of that, or else. */
  tell(): void {
    const nodes = this.#those(({ alive }) => alive)
    const { mark } = this.#pick(nodes)?.state ?? {}
    if (mark === undefined) return
    const { index, term, configuration } = mark
    if (index > 0) this.#told.push({ index, term, members: configuration.members })
    if (this.#told.length > TOLD_MAX) this.#told.shift()
    const told = this.#pick(this.#told)
    const node = this.#pick(nodes)
    if (told !== undefined && node !== undefined && mayGo(node, told)) {
      this.#oracle.left(node.id)
      this.#group.leave(node.id)
    }
  }

  /** Whom `leader` does without, and who could not leave if it heard of that. */
  stuck(leader: Node): readonly Node[] {
    const { index, term, configuration } = leader.state.mark
    const told = { index, term, members: configuration.members }
    return this.#those(({ id, alive }) => alive && !isIn(told.members, id)).filter((node) => {
      return !mayGo(node, told)
    })
  }

  #next(leader: Node, members: readonly Member[]): readonly Member[] | undefined {
    const { configurationIndex } = leader.raft
    switch (this.#random.below(4)) {
      case 0: {
        const replica = this.#newcomer(members)
        const learner = { replica, node: `node${replica}`, voter: false }
        return replica === 0 ? undefined : [...members, learner]
      }
      case 1: {
        // Also the leader, and also as a learner: Raft must not let that happen.
        const leaving = this.#pick(members)
        if (this.#random.below(4) > 0) return members.filter((member) => member !== leaving)
        return members.map((one) => (one === leaving ? { ...one, voter: false } : one))
      }
      default: {
        const ready = members.filter(({ replica, voter }) => {
          return !voter && (leader.raft.progress(replica)?.match ?? 0) >= configurationIndex
        })
        const next = this.#pick(ready)
        return next && members.map((one) => (one === next ? { ...one, voter: true } : one))
      }
    }
  }

  /** Somebody new, or who was let go and has not left yet. */
  #newcomer(members: readonly Member[]): number {
    const known = this.#pick(this.#those(({ id }) => !isIn(members, id)))
    if (known !== undefined && this.#random.below(2) === 0) return known.id
    return this.#group.nodes.size < REPLICAS_MAX ? this.#group.join() : 0
  }

  #those(which: (node: Node) => boolean): readonly Node[] {
    return [...this.#group.nodes.values()].filter(which)
  }

  #pick<T>(list: readonly T[]): T | undefined {
    return list[this.#random.below(Math.max(1, list.length))]
  }
}

const isIn = (members: readonly Member[], id: number): boolean =>
  members.some(({ replica }) => replica === id)

function mayGo({ id, raft }: Node, told: Told): boolean {
  const { configuration, configurationIndex: index } = raft
  const known = { configuration, index, term: raft.term(index) ?? 0 }
  return !isIn(told.members, id) && mayLeave(id, known, told)
}
