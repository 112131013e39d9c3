import { seededRandom } from '../../../../src/base/platform/random.ts'
import {
  type ClusterMap,
  type ClusterSettings,
  decodeClusterMap,
  encodeClusterMap,
  type NodeRecord
} from '../../../../src/base/protocol/cluster/map.ts'
import type { ClusterChange } from '../../../../src/base/protocol/cluster/operation.ts'
import { groupOfPartition, type NodeId } from '../../../../src/base/protocol/ids.ts'
import { PROTOCOL_VERSION } from '../../../../src/base/protocol/links/handshake.ts'
import { createBootstrapMap } from '../../../../src/core/mesh/membership/membership.ts'
import type { ClusterHealth } from '../../../../src/core/placement/cluster-health.ts'
import {
  countCopies,
  countSets,
  type Layout
} from '../../../../src/core/placement/consistent-hashing/layout.ts'
import { PlacementDriver } from '../../../../src/core/placement/placement-driver.ts'
import { currentTarget, layoutOf } from '../../../../src/core/placement/target.ts'
import { applyClusterChange } from '../../../../src/core/state/cluster-map/cluster.ts'
import { nodeRecord } from '../../../support/state/cluster-maps.ts'

const STEPS_MAX = 500
/** How long the nodes that do not work have been unreachable. */
export const UNREACHABLE_MS = 20_000

export const nodesOf = (count: number, more = (_: number): Partial<NodeRecord> => ({})) =>
  Array.from({ length: count }, (_, i) => nodeRecord(`n${i}`, more(i)))

const byId = (nodes: readonly NodeRecord[]) => nodes.toSorted((a, b) => (a.id < b.id ? -1 : 1))

/** A cluster map whose moves, splits and merges end at once. A new leader decides each step. */
export class DrivenMap {
  map: ClusterMap
  readonly dead = new Set<NodeId>()

  constructor(nodes: readonly NodeRecord[], settings: Partial<ClusterSettings> = {}) {
    const { partitions = 64, replicas = 3, ...moves } = settings
    const options = { bootstrap: true, expect: nodes.length, partitions, replicas, moves }
    const origin = { random: seededRandom('map'), wallMs: 0, version: PROTOCOL_VERSION }
    this.map = createBootstrapMap(byId(nodes), options, origin)
  }

  get layout(): Layout {
    return layoutOf(this.map, currentTarget(this.map))
  }

  get sets(): number {
    return countSets(this.layout)
  }

  get leaders(): ReadonlySet<NodeId | undefined> {
    return new Set(this.layout.map(([leader]) => leader))
  }

  loadOf(node: NodeId): number {
    return this.layout.filter((nodes) => nodes.includes(node)).length
  }

  join(...nodes: readonly NodeRecord[]): this {
    this.map = { ...this.map, nodes: byId([...this.map.nodes, ...nodes]) }
    return this
  }

  /** Reports the bytes of each partition. */
  resize(bytes: readonly number[]): this {
    const sizes = bytes.map((size, p) => [groupOfPartition(p), Math.round(size)] as const)
    return this.apply({ type: 'partition-sizes', sizes })
  }

  lose(node: NodeId): this {
    this.dead.add(node)
    return this.apply({ type: 'mark-down', epoch: this.map.epoch, node })
  }

  apply(change: ClusterChange): this {
    const changed = applyClusterChange(this.map, change)
    if (typeof changed === 'string') throw new Error(changed)
    this.map = decodeClusterMap(encodeClusterMap({ ...changed, epoch: changed.epoch + 1 }))
    return this
  }

  health(overrides: Partial<ClusterHealth>): ClusterHealth {
    return {
      map: this.map,
      now: 0,
      isWorking: (node) => !this.dead.has(node),
      isSettled: () => true,
      isMoving: () => false,
      votersInMove: () => undefined,
      isDamaged: () => false,
      hasDiskSpace: () => true,
      roomBytesOf: () => Number.POSITIVE_INFINITY,
      footprintOf: () => undefined,
      isLastRelay: () => false,
      isTooSlowToMerge: () => false,
      ...overrides
    }
  }

  /** Returns false if the driver has nothing to do. */
  step(overrides: Partial<ClusterHealth> = {}, driver = new PlacementDriver()): boolean {
    const health = this.health(overrides)
    driver.observeNodes({ ...health, now: -UNREACHABLE_MS })
    // A new leader waits before its first merge.
    const decided =
      driver.decide(health) ?? driver.decide({ ...health, now: overrides.now ?? 60_000 })
    if (decided === undefined) return false
    const { epoch, placements } = this.apply(decided).map
    const logs = placements.filter(({ change }) => change).map(({ group }) => group)
    if (logs.length > 0) this.apply({ type: 'end-log-changes', epoch, logs, isMerged: true })
    return true
  }

  /** Returns the number of replicas that were copied. */
  settle(overrides: Partial<ClusterHealth> = {}, driver?: PlacementDriver): number {
    for (let steps = 0, copies = 0; steps < STEPS_MAX; steps++) {
      const before = this.layout
      if (!this.step(overrides, driver)) return copies
      copies += countCopies(before, this.layout)
    }
    throw new Error(`the placement still changes after ${STEPS_MAX} steps`)
  }
}
