import type { ClusterMap, NodeRecord } from '../../../base/protocol/cluster/map.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { ReplicaServices } from '../../local-replicas/replica-services.ts'
import { createBootstrapMap, type NodeLocation } from '../../mesh/membership/membership.ts'
import type { Mesh } from '../../mesh/mesh.ts'
import type { Part } from '../../runtime/part.ts'
import type { NodeDeps } from '../../runtime/ports.ts'
import type { MapExchange } from './map-exchange.ts'

interface BootstrappingNode extends Mesh {
  readonly deps: NodeDeps
  readonly mapExchange: MapExchange
  readonly services: Pick<ReplicaServices, 'flusher' | 'nodeReplicas'>
}

/**
 * Creates a new cluster once Formation allows it: first its time, then its map. The time is stored
 * before the map exists. Otherwise a crash could leave log entries of a time that no node knows,
 * and the nodes would choose another one from wall clocks that may have been set since.
 */
export class Bootstrap implements Part {
  readonly #node: BootstrappingNode
  readonly #location: () => NodeLocation
  #time: 'unset' | 'storing' | 'stored' = 'unset'

  constructor(node: BootstrappingNode, location: () => NodeLocation) {
    this.#node = node
    this.#location = location
  }

  onNodeUp(peer: NodeId): void {
    this.#node.formation.onLinkChange(peer)
  }

  onNodeDown(peer: NodeId): void {
    this.#node.formation.onLinkChange(peer)
  }

  tick(): void {
    const { deps, formation, time, services } = this.#node
    const nodes = formation.tick(this.#location())
    if (nodes === undefined || this.#time === 'storing') return
    if (this.#time === 'stored') this.#form(this.#mapOf(nodes))
    else if (time.bootstrap(nodes, deps.transport.self)) {
      this.#time = 'storing'
      services.flusher.flush(() => {
        this.#time = 'stored'
        // Formation decides again, because a cluster may have found this node meanwhile.
        if (!services.nodeReplicas.isStopped) this.tick()
      })
    }
  }

  #form(map: ClusterMap): void {
    this.#node.maps.onClusterFormed()
    this.#node.mapExchange.publish(map)
  }

  #mapOf(nodes: readonly NodeRecord[]): ClusterMap {
    const { deps, versions } = this.#node
    const supported = Math.min(...nodes.map(({ id }) => versions.of(id) ?? 1))
    return createBootstrapMap(nodes, deps.formation, {
      random: deps.random.fork('cluster'),
      wallMs: deps.clock.wall(),
      version: deps.initialClusterVersion ?? supported
    })
  }
}
