import { setTimeout as wait } from 'node:timers/promises'
import type { Random } from '../../../src/base/platform/random.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import type { TortureCluster } from '../cluster.ts'
import { ALWAYS_SUPPORTED, type Fault, findBusiestNode, majority, randomDuration } from './fault.ts'

/** Pauses nodes with SIGSTOP. */
export const pause: Fault = {
  name: 'pause',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { cluster, random, log } = context
    const nodes = await victims(cluster, random)
    const ms = randomDuration(context, 100, 15_000)
    log(`pause ${nodes.join(', ')} for ${ms} ms`)
    cluster.pause(...nodes)
    await wait(ms)
    cluster.resume()
    return []
  }
}

/** Pauses nodes repeatedly, for both less and more than the election timeout. */
export const stutter: Fault = {
  name: 'stutter',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { cluster, random, log } = context
    const nodes = await victims(cluster, random)
    const times = 3 + random.below(8)
    log(`pause and resume ${nodes.join(', ')}, ${times} times`)
    for (let left = times; left > 0; left--) {
      cluster.pause(...nodes)
      await wait(randomDuration(context, 50, 2_500))
      cluster.resume()
      await wait(randomDuration(context, 5, 1_000))
    }
    return []
  }
}

async function victims(cluster: TortureCluster, random: Random): Promise<readonly number[]> {
  switch (random.below(5)) {
    case 0:
      return cluster.all
    case 1:
      return majority(random, cluster.all)
    case 2:
      return [pick(random, cluster.all)]
    default:
      return [await findBusiestNode(cluster)]
  }
}
