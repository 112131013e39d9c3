import type { Random } from '../../../../src/base/platform/random.ts'
import type { Member } from '../../../../src/base/protocol/cluster/map.ts'
import { mayRemoveReplica } from '../../../../src/core/placement/moves/membership-change.ts'
import { enterJoint, leaveJoint } from '../../../../src/core/raft/configuration.ts'
import type { LogPosition } from '../../../../src/core/state/log/log-layout.ts'
import type { Group, Node } from '../../../support/raft/group.ts'
import type { InvariantChecker } from '../../../support/raft/invariants.ts'

const REPLICAS_MAX = 7
const ANNOUNCEMENTS_MAX = 20

interface Announcement extends LogPosition {
  readonly members: readonly Member[]
}

/**
 * Changes members at random, singly and by joint consensus, including changes that a leader with a
 * stale map could propose, and removals that are triggered by delayed replies.
 */
export class RandomMembershipChanges {
  readonly #group: Group
  readonly #checker: InvariantChecker
  readonly #random: Random
  readonly #announcements: Announcement[] = []

  constructor(group: Group, checker: InvariantChecker, random: Random) {
    this.#group = group
    this.#checker = checker
    this.#random = random
  }

  proposeChange(): void {
    const leader = this.#group.leader()
    if (leader === undefined) return
    const { configuration } = leader.raft
    const { members, joint } = configuration
    if (joint !== undefined) {
      // Raft must refuse the half that lacks the leader.
      const half = this.#random.below(2) === 0 ? 'outgoing' : 'incoming'
      this.#group.change(leader.id, leaveJoint(configuration, half))
    } else if (this.#random.below(3) === 0) {
      const incoming = members
        .filter((member) => member.voter || isReady(leader, member))
        .filter(() => this.#random.below(4) > 0)
        .map(({ replica }) => replica)
      if (incoming.length > 0) this.#group.change(leader.id, enterJoint(members, incoming))
    } else {
      const next = this.#next(leader, members)
      if (next?.some(({ voter }) => voter)) this.#group.change(leader.id, { members: next })
    }
  }

  /** Records one replica's configuration, and delivers a random recorded one to a replica. */
  announceMembers(): void {
    const nodes = this.#filterNodes(({ alive }) => alive)
    const { snapshot } = this.#pick(nodes)?.state ?? {}
    if (snapshot === undefined) return
    const { index, term, configuration } = snapshot
    if (index > 0) this.#announcements.push({ index, term, members: configuration.members })
    if (this.#announcements.length > ANNOUNCEMENTS_MAX) this.#announcements.shift()
    const announcement = this.#pick(this.#announcements)
    const node = this.#pick(nodes)
    if (announcement !== undefined && node !== undefined && mayRemove(node, announcement)) {
      this.#checker.onLeave(node.id)
      this.#group.leave(node.id)
    }
  }

  /** The replicas that `leader` has removed, but that would refuse to delete themselves. */
  stuck(leader: Node): readonly Node[] {
    const { index, term, configuration } = leader.state.snapshot
    const announcement = { index, term, members: configuration.members }
    return this.#filterNodes(({ id, alive }) => alive && !isIn(announcement.members, id)).filter(
      (node) => {
        return !mayRemove(node, announcement)
      }
    )
  }

  #next(leader: Node, members: readonly Member[]): readonly Member[] | undefined {
    switch (this.#random.below(4)) {
      case 0: {
        const replica = this.#pickNewMember(members)
        const learner = { replica, node: `node${replica}`, voter: false }
        return replica === 0 ? undefined : [...members, learner]
      }
      case 1: {
        // This also tries to remove the leader and to demote voters, which Raft must refuse.
        const removed = this.#pick(members)
        if (this.#random.below(4) > 0) return members.filter((member) => member !== removed)
        return members.map((one) => (one === removed ? { ...one, voter: false } : one))
      }
      default: {
        const ready = members.filter((member) => isReady(leader, member))
        const next = this.#pick(ready)
        return next && members.map((one) => (one === next ? { ...one, voter: true } : one))
      }
    }
  }

  /** Returns a new replica, or one that was removed but still exists. */
  #pickNewMember(members: readonly Member[]): number {
    const known = this.#pick(this.#filterNodes(({ id }) => !isIn(members, id)))
    if (known !== undefined && this.#random.below(2) === 0) return known.id
    return this.#group.nodes.size < REPLICAS_MAX ? this.#group.join() : 0
  }

  #filterNodes(predicate: (node: Node) => boolean): readonly Node[] {
    return [...this.#group.nodes.values()].filter(predicate)
  }

  #pick<T>(list: readonly T[]): T | undefined {
    return list[this.#random.below(Math.max(1, list.length))]
  }
}

const isReady = ({ raft }: Node, { replica, voter }: Member): boolean =>
  !voter && (raft.progress(replica)?.match ?? 0) >= raft.configurationIndex

const isIn = (members: readonly Member[], id: number): boolean =>
  members.some(({ replica }) => replica === id)

function mayRemove({ id, raft }: Node, announcement: Announcement): boolean {
  const { configuration, configurationIndex: index } = raft
  const known = { configuration, index, term: raft.term(index) ?? 0 }
  return !isIn(announcement.members, id) && mayRemoveReplica(id, known, announcement)
}
