import { NODE_LIMITS } from '../../src/server/limits.ts'
import { SimulatedCluster } from '../../src/simulation/cluster.ts'
import { Swarm } from '../../src/simulation/faults/swarm.ts'
import { Violation } from '../../src/simulation/violation.ts'
import { World } from '../../src/simulation/world.ts'
import { comeAlive, comeToRest, settle } from './liveness.ts'
import { Locksmiths } from './locksmiths.ts'
import { RUSH_MS_MAX, Rush } from './rush.ts'
import { drawShape, type Shape } from './shape.ts'

export interface LockSeedReport {
  readonly seed: string
  readonly simulatedMs: number
  readonly faults: number
  readonly calls: number
  /** What was broken, in words; undefined: nothing. */
  readonly broken: string | undefined
}

const CHAOS_MS = 12_000
const HEALTHY_MS_MAX = 20_000
const SETTLED_MS_MAX = 20_000
/** For a step of a transaction; as a node has it unless told otherwise. */
const PATIENT_MS = 4_000

/**
 * Nothing but locks, and those who guard keys: a drawn cluster of few partitions under drawn
 * faults, so that many more seeds of them fit into an hour than of runs that do everything.
 */
export function runLockSeed(seed: string): LockSeedReport {
  const world = new World(`locks ${seed}`)
  const shape = drawShape(world.random.fork('shape'))
  // Three nodes that stay: those that come and go are for the runs that do everything.
  const three = { nodes: 3, later: 0, moves: undefined, replicas: 3, replicasMin: 3 }
  const few = { ...shape, ...three, partitions: Math.min(2, shape.partitions) }
  const cluster = new SimulatedCluster(world, few)
  const swarm = new Swarm(cluster)
  const shell = { random: world.random.fork('locksmiths'), life: world.life('locksmiths') }
  const smiths = new Locksmiths(cluster, shell)
  const rushing = { random: world.random.fork('rush'), life: world.life('rush') }
  const rush = new Rush(cluster, rushing)
  let broken: string | undefined
  try {
    cluster.boot()
    cluster.runTo(HEALTHY_MS_MAX, () => cluster.isHealthy)
    smiths.start()
    rush.start()
    swarm.start()
    cluster.run(CHAOS_MS)
    swarm.stop(true)
    comeAlive(cluster, few.limits)
    smiths.stop()
    rush.stop()
    const busy = (): string | undefined => {
      const inFlight = smiths.inFlight + rush.inFlight
      return inFlight === 0 ? undefined : `${inFlight} are not done with their locks`
    }
    settle(cluster, SETTLED_MS_MAX, busy)
    if (isPatient(few)) rush.rush()
    settle(cluster, RUSH_MS_MAX, busy)
    smiths.readAll()
    rush.readAll()
    settle(cluster, SETTLED_MS_MAX, busy)
    const { logBytesMax, segmentBytes } = { ...NODE_LIMITS, ...few.limits }
    comeToRest(cluster, logBytesMax + segmentBytes)
    smiths.check()
    rush.check()
  } catch (error) {
    if (!(error instanceof Error)) throw error
    broken = error instanceof Violation ? error.message : (error.stack ?? error.message)
  }
  return {
    seed,
    simulatedMs: world.now,
    faults: swarm.count,
    calls: smiths.calls + rush.calls,
    broken
  }
}

/** Else coordinators give up before they can hear, or a handful of sessions is all there is. */
function isPatient({ limits, stateLimits }: Shape): boolean {
  return (limits.stepMsMax ?? PATIENT_MS) >= PATIENT_MS && stateLimits.sessionsMax === undefined
}
