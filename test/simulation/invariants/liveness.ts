import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { settle } from '../harness/liveness.ts'
import { countLeaderChanges } from '../links/shapes.ts'
import { newestMap } from './placement.ts'

const KEYS = Array.from({ length: 8 }, (_, i) => utf8(`alive${i}`))
const PAUSE_MS = 70

export interface Liveness {
  /** Describes the fault, which leaves a majority connected and its disks answering. */
  readonly fault: string
  /** How long calls are made. */
  readonly forMs: number
  readonly putMsMax: number
  readonly getMsMax: number
  /** Whether no leader may change, unless the cluster map does. */
  readonly keepsLeaders?: boolean
  /** Default: those of the intact nodes that are not paused. */
  readonly routers?: readonly RequestRouter[]
}

/**
 * The invariant of liveness: while a majority is connected and its disks answer, each request
 * succeeds within a bound, and leaders are stable. One caller of puts and one of strong gets use
 * each router.
 */
export function checkLiveness(cluster: SimulatedCluster, liveness: Liveness): void {
  const { sim, intactNodes } = cluster
  const { fault, forMs, putMsMax, getMsMax, keepsLeaders } = liveness
  const awake = intactNodes.filter(({ process }) => !process?.paused)
  const { routers = awake.flatMap(({ server }) => server?.localClient ?? []) } = liveness
  const endAt = sim.now + forMs
  const epoch = newestMap(cluster)?.epoch
  const leaderChanges = countLeaderChanges(cluster)
  const problems: string[] = []
  let callers = 0
  const repeat = (router: RequestRouter, timeoutMs: number, callOf: CallOf, count = 0): void => {
    const operation = callOf(KEYS[count % KEYS.length] as Uint8Array)
    callers++
    router.call(operation, { timeoutMs }, (outcome) => {
      if (!outcome.ok) problems.push(`a ${operation.kind} failed: ${outcome.failure.message}`)
      router.timers.after(PAUSE_MS, () => {
        callers--
        if (sim.now < endAt) repeat(router, timeoutMs, callOf, count + 1)
      })
    })
  }
  // Several writers could fill a tiny session table, which then rightly refuses the next.
  const writers = cluster.stateLimits?.sessionsMax === undefined ? routers : routers.slice(0, 1)
  for (const router of writers) repeat(router, putMsMax, putOf)
  for (const router of routers) repeat(router, getMsMax, getOf)
  const msMax = forMs + 2 * Math.max(putMsMax, getMsMax)
  settle(cluster, msMax, () => (callers > 0 ? `with ${fault}, calls have no answer` : undefined))
  if (keepsLeaders && leaderChanges() > 0 && newestMap(cluster)?.epoch === epoch)
    problems.push('leaders changed')
  if (problems[0] !== undefined) throw new Violation(`with ${fault}, ${problems[0]}`)
}

type CallOf = (key: Uint8Array) => CallOperation

const putOf: CallOf = (key) => ({ kind: 'mutate', operation: { type: 'put', key, value: key } })
const getOf: CallOf = (key) => ({ kind: 'get', key, consistency: 'strong' })
