import { pick } from '../../../src/testing/simulation/draws.ts'
import { ALWAYS_SUPPORTED, type Fault } from './fault.ts'
import { crashLoop, killAll, killMajority, killOne, killRound, stop } from './kills.ts'
import { flap, isolate, oneWay, ring } from './network-partitions.ts'
import { pause, stutter } from './pauses.ts'

const NETWORK_FAULTS = [isolate, oneWay, ring, flap]
const KILLS = [killOne, killMajority, killAll, killRound, crashLoop]

/** Kills or stops nodes during a pause or a network partition. */
export const mixed: Fault = {
  name: 'mixed',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { random } = context
    const first = pick(random, [...KILLS, stop])
    // A paused node cannot shut down in time.
    const second = pick(
      random,
      first === stop ? NETWORK_FAULTS : [...NETWORK_FAULTS, pause, stutter]
    )
    const problems = await Promise.all([first.inject(context), second.inject(context)])
    return problems.flat()
  }
}
