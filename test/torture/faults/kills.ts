import { setTimeout as wait } from 'node:timers/promises'
import { pick, shuffled } from '../../../src/testing/simulation/draws.ts'
import {
  ALWAYS_SUPPORTED,
  type Fault,
  type FaultContext,
  findBusiestNode,
  majority,
  randomDuration
} from './fault.ts'

/** Sends SIGKILL to one node, as the OOM killer would. */
export const killOne: Fault = {
  name: 'kill-one',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { cluster, random } = context
    const busiest = random.below(2) === 0 ? await findBusiestNode(cluster) : -1
    const victim = cluster.killable.includes(busiest) ? busiest : pick(random, cluster.killable)
    await killFor(context, [victim], randomDuration(context, 20, 8_000))
    return []
  }
}

export const killMajority: Fault = {
  name: 'kill-majority',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { cluster, random } = context
    await killFor(context, majority(random, cluster.all), randomDuration(context, 100, 8_000))
    return []
  }
}

export const killAll: Fault = {
  name: 'kill-all',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { cluster } = context
    await killFor(context, cluster.all, randomDuration(context, 20, 3_000))
    return []
  }
}

/** Kills one node repeatedly, also during startup. */
export const crashLoop: Fault = {
  name: 'crash-loop',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { cluster, random } = context
    const victim = pick(random, cluster.all)
    for (let left = 3 + random.below(5); left > 0; left--) {
      await killFor(context, [victim], 1)
      cluster.start(victim)
      await wait(randomDuration(context, 50, 4_000))
    }
    return []
  }
}

/** Kills and restarts each node in turn, without waiting for recovery. */
export const killRound: Fault = {
  name: 'kill-round',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { cluster, random } = context
    for (const victim of shuffled(random, cluster.all)) {
      await killFor(context, [victim], randomDuration(context, 20, 1_000))
      cluster.start(victim)
      await wait(randomDuration(context, 50, 3_000))
    }
    return []
  }
}

/** Sends SIGTERM, as a rolling update does. Each node must exit with 0. */
export const stop: Fault = {
  name: 'stop',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { cluster, random, log } = context
    const victims = random.below(3) === 0 ? cluster.all : [await findBusiestNode(cluster)]
    log(`SIGTERM to ${victims.join(', ')}`)
    const startedAt = performance.now()
    const statuses = await cluster.stop(...victims)
    const tookMs = Math.round(performance.now() - startedAt)
    await wait(randomDuration(context, 20, 3_000))
    return statuses.flatMap((exitStatus, i) =>
      exitStatus === 0
        ? []
        : [`node ${victims[i]} exited with ${exitStatus}, ${tookMs} ms after SIGTERM`]
    )
  }
}

async function killFor(
  { cluster, log }: FaultContext,
  nodes: readonly number[],
  ms: number
): Promise<void> {
  log(`kill -9 ${nodes.join(', ')} for ${ms} ms`)
  await cluster.kill(...nodes)
  await wait(ms)
}
