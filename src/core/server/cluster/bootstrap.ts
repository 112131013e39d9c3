import type { ClusterMap } from '../../../base/protocol/cluster-map.ts'
import type { Flusher } from '../../replication/log/flusher.ts'
import type { NodeDeps } from '../ports.ts'
import type { ClusterClock } from './cluster-clock.ts'
import type { Formation } from './formation.ts'
import { createBootstrapMap, type NodeLocation } from './membership.ts'
import type { Versions } from './versions.ts'

interface BootstrappingNode {
  readonly deps: NodeDeps
  readonly formation: Formation
  readonly time: ClusterClock
  readonly versions: Versions
  readonly services: { readonly flusher: Flusher }
}

/**
 * Creates a new cluster once Formation allows it: first its time, then its map. The time is stored
 * before the map exists. Otherwise a crash could leave log entries of a time that no node knows,
 * and the nodes would choose another one from wall clocks that may have been set since.
 */
export class Bootstrap {
  readonly #node: BootstrappingNode
  #time: 'unset' | 'storing' | 'stored' = 'unset'

  constructor(node: BootstrappingNode) {
    this.#node = node
  }

  /** Returns the first map if this node forms a cluster now. */
  tick(location: NodeLocation): ClusterMap | undefined {
    const { deps, formation, time, versions } = this.#node
    const nodes = formation.tick(location)
    if (nodes === undefined) return undefined
    if (this.#time === 'unset' && time.bootstrap(nodes, deps.transport.self)) this.#storeTime()
    if (this.#time !== 'stored') return undefined
    const supported = Math.min(...nodes.map(({ id }) => versions.of(id) ?? 1))
    return createBootstrapMap(nodes, deps.formation, {
      random: deps.random.fork('cluster'),
      wallMs: deps.clock.wall(),
      version: deps.initialClusterVersion ?? supported
    })
  }

  #storeTime(): void {
    this.#time = 'storing'
    this.#node.services.flusher.flush(() => {
      this.#time = 'stored'
    })
  }
}
