import type { Placement } from '../../../base/protocol/cluster/map.ts'
import type { NodeId, ReplicaId } from '../../../base/protocol/ids.ts'
import type { Raft } from '../../raft/raft.ts'

/** Knows on which nodes the replicas of one group are, and where they should be. */
export class ReplicaLocations {
  readonly #raft: Raft
  readonly #nodes = new Map<ReplicaId, NodeId>()
  #placement: Placement

  constructor(raft: Raft, placement: Placement) {
    this.#raft = raft
    this.#placement = placement
    this.#recordMembers(placement)
  }

  /** The group's desired members according to the cluster map, preferred leader first. */
  get placement(): Placement {
    return this.#placement
  }

  setPlacement(placement: Placement, self: ReplicaId): void {
    this.#placement = placement
    this.#raft.preferred = isPreferred(placement, self)
    this.#recordMembers(placement)
  }

  /**
   * Records that `replica` is on `node`, as learned from a message. The local configuration may not
   * list that replica yet.
   */
  record(replica: ReplicaId, node: NodeId): void {
    if (this.#nodes.get(replica) !== node) this.#nodes.set(replica, node)
  }

  nodeOf(replica: ReplicaId): NodeId | undefined {
    for (const member of this.#raft.configuration.members) {
      if (member.replica === replica) return member.node
    }
    return this.#nodes.get(replica)
  }

  #recordMembers({ members }: Placement): void {
    for (const { replica, node } of members) this.#nodes.set(replica, node)
  }
}

/** Whether `id` is in the first half of `members`, and so gets a shorter election timeout. */
export function isPreferred({ members }: Placement, id: ReplicaId): boolean {
  const rank = members.findIndex((member) => member.replica === id)
  return rank >= 0 && rank < Math.ceil(members.length / 2)
}
