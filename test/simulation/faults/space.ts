import { between, pick } from '../../../src/testing/simulation/draws.ts'
import { limitStore } from './disk-space.ts'
import type { DurationRange, FaultContext } from './fault.ts'
import { restartIfDown } from './process.ts'
import { AFTER_MS } from './protocol-step.ts'

/** Long enough for the others to drop entries, if their limits are tiny. */
const DOWNTIME_MS: DurationRange = [1_000, 5_000]
const SHORTAGE_MS: DurationRange = [6_000, 15_000]
const RESTART_MS: DurationRange = [20, 2_000]
const ROOM_BYTES = [0, 600] as const

/**
 * Leaves a node a low disk, with hardly any room for snapshots. Mostly, the node is also down for a
 * while. When a replica then discards its state, any node may crash.
 */
export function injectSpaceFault({ cluster, random, later }: FaultContext): void {
  const node = pick(random, cluster.nodes)
  if (node.server === undefined) return
  const restore = limitStore(
    node,
    node.server.diskMonitor.catchUpBytesMin + between(random, ROOM_BYTES)
  )
  const crash = (victim: typeof node, downtime: DurationRange): void => {
    if (victim.server === undefined) return
    victim.kill(random.below(2) === 0)
    later(downtime, 'crash with a low disk', () => restartIfDown(victim))
  }
  if (random.below(4) > 0) crash(node, DOWNTIME_MS)
  const disarm = cluster.steps.subscribe('discard', () => {
    disarm()
    later(AFTER_MS, 'discard', () => crash(pick(random, [node, ...cluster.nodes]), RESTART_MS))
  })
  later(SHORTAGE_MS, 'low disk', () => {
    disarm()
    restore()
  })
}
