import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { SyncTime } from '../../../base/protocol/health/report.ts'
import { type NodeId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { Probation } from '../../mesh/links/probation.ts'

/** A faster disk is never slow, because another leader would gain too little. */
const SLOW_MS_MIN = 25
const SLOW_FACTOR = 4

export interface SlowDiskDeps {
  readonly self: NodeId
  readonly syncTimeOf: (node: NodeId) => SyncTime | undefined
  readonly roundTripMs: (node: NodeId) => number
}

/**
 * Judges this node's disk against those of the nodes that store the same writes. Each node decides
 * only about itself, so that all agree on who may lead.
 */
export class SlowDiskDetector {
  readonly #deps: SlowDiskDeps
  readonly #probation = new Probation()
  #slowSyncMs = 0

  constructor(deps: SlowDiskDeps) {
    this.#deps = deps
  }

  /** While the disk counts as slow: the time of a sync when it last fell behind. */
  get slowSyncMs(): number | undefined {
    return this.#probation.isActive ? this.#slowSyncMs : undefined
  }

  /** Call it about once a second. */
  update(map: ClusterMap, now: number): void {
    const { self, syncTimeOf } = this.#deps
    const syncMs = syncTimeOf(self)?.leastMs ?? 0
    const isBehind =
      syncMs >= SLOW_MS_MIN && peerSetsOf(map, self).some((peers) => this.#trails(peers, syncMs))
    this.#probation.update(isBehind, now)
    if (isBehind) this.#slowSyncMs = syncMs
  }

  /**
   * Whether at least half of the peers that report a time are much faster. A leader syncs while its
   * entries travel, so a sync that is shorter than the round trip delays nothing.
   */
  #trails(peers: readonly NodeId[], syncMs: number): boolean {
    const { syncTimeOf, roundTripMs } = this.#deps
    const limits = peers.flatMap((peer) => {
      const time = syncTimeOf(peer)
      return time === undefined ? [] : [SLOW_FACTOR * time.mostMs + roundTripMs(peer)]
    })
    return limits.length > 0 && 2 * limits.filter((ms) => syncMs > ms).length >= limits.length
  }
}

/** The other members of each log of `self`, or all other nodes if it has no partitions. */
function peerSetsOf({ placements, nodes }: ClusterMap, self: NodeId): readonly NodeId[][] {
  const own = placements
    .filter(({ group, log }) => group !== SYSTEM_GROUP && log === undefined)
    .map(({ members }) => members.map(({ node }) => node))
    .filter((members) => members.includes(self))
  const sets = own.length > 0 ? own : [nodes.map(({ id }) => id)]
  return sets.map((members) => members.filter((node) => node !== self))
}
