import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { Command } from '../../../base/protocol/commands/command.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import {
  commandSince,
  isOlderVersion,
  upgradeRequiredMessage
} from '../../../base/protocol/links/formats.ts'
import { SERVED_VERSION_MIN } from '../../../base/protocol/links/handshake.ts'
import type { PeerId } from '../../../base/transport/transport.ts'

interface VersionsDeps {
  readonly self: NodeId
  /** The newest format version that this node supports. */
  readonly own: number
  readonly map: () => ClusterMap | undefined
}

export class Versions {
  readonly own: number
  readonly #self: NodeId
  readonly #map: VersionsDeps['map']
  /** The protocol version of each linked node or client. */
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

  /** Returns the newest version that `peer` can read, or undefined if it is not linked. */
  of(peer: PeerId): number | undefined {
    return peer === this.#self ? this.own : this.#peers.get(peer)
  }

  /** Omits nodes that are not linked. */
  ofNodes(nodes: readonly NodeId[]): ReadonlyMap<NodeId, number> {
    const known = new Map<NodeId, number>()
    for (const node of nodes) {
      const version = this.of(node)
      if (version !== undefined) known.set(node, version)
    }
    return known
  }

  /** The version that all nodes support. The operator raises it with `cluster upgrade`. */
  get cluster(): number {
    return this.#map()?.clusterVersion ?? 1
  }

  rejectionReason(command: Command): string | undefined {
    const { operation } = command
    if (operation.type === 'change-cluster' && operation.change.type === 'upgrade') {
      return this.#upgradeRejectionReason(operation.change.version)
    }
    if (!isOlderVersion(this.cluster)) return undefined
    const since = commandSince(command)
    return since > this.cluster ? upgradeRequiredMessage(since, this.cluster) : undefined
  }

  /**
   * Returns why the cluster cannot upgrade to `version`, or undefined. Runs on the system group's
   * leader. A node downgraded after this check is refused by peers that have the new map.
   */
  #upgradeRejectionReason(version: number): string | undefined {
    const { nodes = [] } = this.#map() ?? {}
    // Every node that can link to this one supports SERVED_VERSION_MIN, so none is awaited for it.
    if (version <= Math.max(this.cluster, SERVED_VERSION_MIN)) return undefined
    const blockers = nodes.flatMap(({ id, state }) => {
      const known = this.of(id)
      if (state === 'removed' || (known !== undefined && known >= version)) return []
      return known === undefined ? [`${id} is down`] : [`${id} runs version ${known}`]
    })
    if (blockers.length === 0) return undefined
    return (
      `the cluster stays at version ${this.cluster} because some nodes are not ready for ` +
      `version ${version}: ${blockers.join(', ')}. Update and start these nodes, or remove ` +
      'them with `keymesh cluster remove NODE`, then retry'
    )
  }
}
