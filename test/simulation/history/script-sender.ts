import { pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

/** Sends each script to a random node. It awaits no reply, because the node may be killed. */
export function scriptSender(cluster: SimulatedCluster) {
  const random = cluster.sim.random.fork('scripts')
  return (script: string, keys: readonly string[]): Promise<void> => {
    const argv = ['eval', script, String(keys.length), ...keys]
    pick(random, cluster.intactNodes).features?.redis.use((service) =>
      service.openSession().run(0, argv, () => {})
    )
    return Promise.resolve()
  }
}
