import type { GroupId, NodeId } from '../../../base/protocol/ids.ts'
import type { Replica } from '../../replication/replica.ts'

/** The leader of each group according to status messages. It is only a routing hint. */
export class LeaderTable {
  readonly #leaders = new Map<GroupId, { readonly node: NodeId; readonly term: number }>()

  /**
   * Records `node` as the leader of each group in `led`, unless an equal or higher term is already
   * known. Returns the updated groups.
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

  leaderOf(group: GroupId, replica: Replica | undefined): NodeId | undefined {
    const entry = this.#leaders.get(group)
    if (replica === undefined) return entry?.node
    return replica.leaderNode ?? (replica.term <= (entry?.term ?? 0) ? entry?.node : undefined)
  }
}
