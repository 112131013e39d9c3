import type { GroupId, NodeId } from '../../protocol/ids.ts'
import type { Replica } from '../../replication/replica.ts'

/** Who leads which group, as told by the leaders themselves: a hint for routing, nothing more. */
export class LeaderTable {
  readonly #leaders = new Map<GroupId, { readonly node: NodeId; readonly term: number }>()

  /**
   * `node` says that it leads these groups. An older term never displaces a newer one. Returns
   * those of which that is news.
   */
  update(node: NodeId, led: readonly (readonly [GroupId, number])[]): readonly GroupId[] {
    const changed: GroupId[] = []
    for (const [group, term] of led) {
      const known = this.#leaders.get(group)
      if (known !== undefined && term <= known.term) continue
      this.#leaders.set(group, { node, term })
      changed.push(group)
    }
    return changed
  }

  forget(node: NodeId): void {
    for (const [group, entry] of this.#leaders) if (entry.node === node) this.#leaders.delete(group)
  }

  /** A replica of the group knows best; without one, or a leader, what was told counts. */
  leaderOf(group: GroupId, replica: Replica | undefined): NodeId | undefined {
    const entry = this.#leaders.get(group)
    if (replica === undefined) return entry?.node
    return (
      replica.leaderNode ??
      (replica.raft.status.term <= (entry?.term ?? 0) ? entry?.node : undefined)
    )
  }
}
