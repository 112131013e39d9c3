import { setImmediate as nextTurn } from 'node:timers/promises'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

export const routerOf = ({ clients }: SimulatedCluster) => (clients[0] as SimulatedClient).router

/** Runs the simulator until `work` has settled. */
export async function finish<T>(cluster: SimulatedCluster, work: Promise<T>): Promise<T> {
  const settled = work.then((value) => ({ value }))
  for (;;) {
    const result = await Promise.race([settled, nextTurn(undefined)])
    if (result !== undefined) return result.value
    cluster.run(5)
  }
}
