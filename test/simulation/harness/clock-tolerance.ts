import { SKEW_MS_MAX } from '../../../src/base/protocol/timing.ts'
import { SLEW_RATE } from '../../../src/core/mesh/time/cluster-clock.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import type { ClockTolerance } from '../checkers/expiry.ts'

/** A node that misses a member corrects its time only every few seconds. */
const CORRECTION_MS_MAX = 4_000
const ROUNDING_MS = 5

const spreadOf = (values: readonly number[]): number =>
  values.length === 0 ? 0 : Math.max(...values) - Math.min(...values)

/**
 * How far the clock faults of a run may move the end of a TTL: by the drift, and if a clock was
 * wrong, by the round trip in which a node learned the time. A node that could not measure the time
 * adds its error, as in docs/contributing/testing.md, "Exemptions". Without clock faults the
 * tolerance is zero.
 */
export function clockToleranceOf({ nodes }: SimulatedCluster): ClockTolerance {
  const driftRate = spreadOf([1, ...nodes.map(({ clockRate }) => clockRate)])
  if (!nodes.some(({ wasClockSet }) => wasClockSet)) return { skewMs: 0, driftRate }
  const observers = nodes.map(({ clockObserver }) => clockObserver)
  // One node can be ahead by the delay of its query, and another behind by that of its reply.
  const measuredMs = 2 * Math.max(...observers.map(({ roundTripMs }) => roundTripMs))
  const unmeasuredMs = spreadOf(observers.flatMap(({ unmeasuredErrorsMs }) => unmeasuredErrorsMs))
  return {
    skewMs: measuredMs + Math.min(2 * SKEW_MS_MAX, unmeasuredMs),
    driftRate: driftRate + 2 * SLEW_RATE
  }
}

/** Describes the nodes' times if they differ by more than a network without faults explains. */
export function clockDivergence(cluster: SimulatedCluster): string | undefined {
  const times = cluster.intactNodes.flatMap(({ server }) => server?.time.now() ?? [])
  const roundTripMs = 2 * cluster.network.knobs.latencyMs[1]
  const driftMs = clockToleranceOf(cluster).driftRate * CORRECTION_MS_MAX
  return spreadOf(times) > roundTripMs + driftMs + ROUNDING_MS ? times.join(', ') : undefined
}
