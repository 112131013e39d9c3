import type { ClusterMap } from '../../protocol/cluster-map.ts'
import type { Operation } from '../../protocol/command.ts'
import { commandSince, isOlderVersion, upgradeRequiredMessage } from '../../protocol/formats.ts'
import type { NodeId } from '../../protocol/ids.ts'
import type { PeerId } from '../../transport/transport.ts'

export interface VersionsDeps {
  readonly self: NodeId
  /** The newest formats that this node knows. */
  readonly own: number
  readonly map: () => ClusterMap | undefined
}

/** Which formats the peers of this node can read, and which the whole cluster may use. */
export class Versions {
  readonly own: number
  readonly #self: NodeId
  readonly #map: VersionsDeps['map']
  /** Of each linked peer, clients included. */
  readonly #peers = new Map<PeerId, number>()

  constructor({ self, own, map }: VersionsDeps) {
    this.own = own
    this.#self = self
    this.#map = map
  }

  onLinkUp(peer: PeerId, version: number): void {
    this.#peers.set(peer, version)
  }

  onLinkDown(peer: PeerId): void {
    this.#peers.delete(peer)
  }

  /** The newest formats that `peer` can read; undefined: it is not linked. */
  of(peer: PeerId): number | undefined {
    return peer === this.#self ? this.own : this.#peers.get(peer)
  }

  /** Of those of `nodes` that are linked. */
  ofNodes(nodes: readonly NodeId[]): ReadonlyMap<NodeId, number> {
    const known = new Map<NodeId, number>()
    for (const node of nodes) {
      const version = this.of(node)
      if (version !== undefined) known.set(node, version)
    }
    return known
  }

  /** What every node of the cluster knows, by decision of the operator: all formats up to it. */
  get cluster(): number {
    return this.#map()?.clusterVersion ?? 1
  }

  /** Why `operation` must not get into a log now; undefined: it may. */
  rejectionReason(operation: Operation): string | undefined {
    if (operation.type === 'change-cluster' && operation.change.type === 'upgrade') {
      return this.#upgradeRejectionReason(operation.change.version)
    }
    if (!isOlderVersion(this.cluster)) return undefined
    const since = commandSince(operation)
    return since > this.cluster ? upgradeRequiredMessage(since, this.cluster) : undefined
  }

  /**
   * Requires: this node leads the system group. A node that goes back to an older program after
   * this check is refused by all others as soon as they have the new map.
   */
  #upgradeRejectionReason(version: number): string | undefined {
    const { nodes = [] } = this.#map() ?? {}
    if (version <= this.cluster) return undefined
    const blockers = nodes.flatMap(({ id, state }) => {
      const known = this.of(id)
      if (state === 'removed' || (known !== undefined && known >= version)) return []
      return known === undefined ? [`${id} is down`] : [`${id} runs version ${known}`]
    })
    if (blockers.length === 0) return undefined
    return (
      `the cluster stays at version ${this.cluster}, as some nodes are not ready for version ` +
      `${version}: ${blockers.join(', ')}. Update and start them, or remove them, and run it again`
    )
  }
}
