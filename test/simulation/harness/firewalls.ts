import { pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { newestMap } from '../invariants/placement.ts'

const CHECK_MS = 500

/** In one run of four, some clients can reach only one node, their relay, until the end. */
export class Firewalls {
  readonly #cluster: SimulatedCluster
  readonly #relays = new Map<string, SimulatedNode[]>()

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster
    const random = cluster.sim.random.fork('walls')
    if (random.below(4) > 0) return
    const firewalled = cluster.clients.filter(() => random.below(2) === 0)
    for (const { name } of firewalled) this.#allow(name, pick(random, cluster.nodes))
  }

  /**
   * From now on, lets each client whose relay has failed for good, or is leaving, reach one more
   * node. The client has to find out by itself which of them works.
   */
  replaceLostRelays(): void {
    const { sim } = this.#cluster
    if (this.#relays.size === 0) return
    const process = sim.spawn('firewalls')
    // A removal that was requested during the faults may take effect much later.
    const check = (): void => {
      this.#replace()
      sim.schedule(process, CHECK_MS, 'check the relays', check)
    }
    check()
  }

  #replace(): void {
    const { nodes = [] } = newestMap(this.#cluster) ?? {}
    const staying = this.#cluster.intactNodes.filter(
      ({ name }) => !nodes.some(({ id, state }) => id === name && state.startsWith('remov'))
    )
    const [replacement] = staying
    for (const [client, relays] of this.#relays) {
      if (replacement !== undefined && !relays.some((node) => staying.includes(node)))
        this.#allow(client, replacement)
    }
  }

  #allow(client: string, relay: SimulatedNode): void {
    const { nodes, network } = this.#cluster
    const relays = [...(this.#relays.get(client) ?? []), relay]
    this.#relays.set(client, relays)
    const blocked = nodes.filter((node) => !relays.includes(node)).map(({ name }) => name)
    network.setFirewall(client, blocked)
  }
}
