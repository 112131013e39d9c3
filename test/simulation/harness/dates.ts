import { spawn } from '../../../src/base/platform/coroutine.ts'
import type { Random } from '../../../src/base/platform/random.ts'
import { DATE_TOLERANCE_MS } from '../../../src/base/protocol/history/dates.ts'
import { timeOfMoment } from '../../../src/base/protocol/history/moment.ts'
import {
  findMoment,
  type MomentOutcome
} from '../../../src/client/operations/moments/history-range.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { pick, shuffled } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { UNIX_START } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { findNodeProblem, settle } from './liveness.ts'

const YEAR_MS = 365 * 86_400_000
const STEPS_MS = [3_000, 20_000, 1_200_000, 10 * YEAR_MS] as const
const RECORDED_MS_MAX = 15_000
/** Longer than a correction takes. */
const MINORITY_MS = 6_000
/** The nodes' cluster times differ a little too. */
const ERROR_MS_MAX = DATE_TOLERANCE_MS + 500
/** A clock with a larger drift does not stay with the others. */
const DRIFT_MAX = 0.001

/** The clocks of some machines, which show the true time plus `errorMs`. */
class Majority {
  errorMs = 0
  readonly #cluster: SimulatedCluster
  readonly #nodes: readonly SimulatedNode[]

  constructor(cluster: SimulatedCluster, nodes: readonly SimulatedNode[]) {
    this.#cluster = cluster
    this.#nodes = nodes
  }

  get date(): number {
    return Math.round(UNIX_START + this.#cluster.sim.now + this.errorMs)
  }

  setClocks(errorMs: number): void {
    this.errorMs = errorMs
    for (const node of this.#nodes) setClockTo(node, this.date)
  }

  /** Names a node that has another date. */
  get dissent(): string | undefined {
    return findNodeProblem(this.#cluster, ({ server }) => {
      const errorMs = server === undefined ? 0 : server.calendar.now() - this.date
      return Math.abs(errorMs) > ERROR_MS_MAX
        ? `has a date that is off by ${errorMs} ms`
        : undefined
    })
  }
}

function unrecordedOffset({ server }: SimulatedNode): string | undefined {
  const offsetMs = server?.calendar.unrecordedOffsetMs
  return offsetMs !== undefined ? `has the unrecorded offset ${offsetMs}` : undefined
}

function setClockTo(node: SimulatedNode, date: number): void {
  if (node.process !== undefined) node.setClock(date - node.process.clock.wall())
}

/**
 * Sets the clocks of a bare majority wrong, and then right. Each time the dates of all nodes must
 * follow, whatever the other clocks show, while cluster time runs on. Needs an idle cluster.
 */
export function checkDatesFollowClocks(cluster: SimulatedCluster, random: Random): void {
  const nodes = drawMajority(cluster, random)
  const server = nodes?.find((node) => cluster.intactNodes.includes(node))?.server
  if (nodes === undefined || server === undefined) return
  const majority = new Majority(cluster, nodes)
  const drawStep = (): number => pick(random, STEPS_MS) * pick(random, [-1, 1])
  const noted: (readonly [date: number, time: number])[] = []
  const [startedAt, startTime] = [cluster.sim.now, server.time.now()]
  for (const errorMs of [drawStep(), 0]) {
    majority.setClocks(errorMs)
    settle(
      cluster,
      RECORDED_MS_MAX,
      () => majority.dissent ?? findNodeProblem(cluster, unrecordedOffset)
    )
    cluster.run(ERROR_MS_MAX)
    noted.push([majority.date, server.time.now()])
    const wrongDate = majority.date + drawStep()
    for (const node of cluster.nodes) if (!nodes.includes(node)) setClockTo(node, wrongDate)
    if (cluster.runTo(MINORITY_MS, () => majority.dissent !== undefined))
      throw new Violation(`after a minority of the clocks was set, ${majority.dissent}`)
  }
  const elapsedMs = cluster.sim.now - startedAt
  const driftRate = Math.max(...cluster.nodes.map(({ clockRate }) => Math.abs(clockRate - 1)))
  const jumpMs = server.time.now() - startTime - elapsedMs
  if (Math.abs(jumpMs) > (driftRate + DRIFT_MAX) * elapsedMs + DATE_TOLERANCE_MS)
    throw new Violation(`cluster time has moved by ${jumpMs} ms with the wall clocks`)
  for (const [date, time] of noted) checkMomentOf(cluster, date, time)
}

/** A date must name the moment at which the clocks showed it, or be refused. */
function checkMomentOf(cluster: SimulatedCluster, date: number, time: number): void {
  const { router } = cluster.clients[0] as SimulatedClient
  const map = router.view?.map
  if (map === undefined) return
  const query = { map, timeoutMs: 5_000, at: new Date(date) }
  const outcome = awaitResult<MomentOutcome>(cluster, (done) =>
    spawn(findMoment(router, query), done)
  )
  const errorMs = outcome.ok ? timeOfMoment(outcome.stamp) - time : 0
  if (Math.abs(errorMs) > ERROR_MS_MAX)
    throw new Violation(`at cluster version ${map.clusterVersion}, a date is off by ${errorMs} ms`)
}

/** Returns undefined if too few machines run with a steady clock. */
function drawMajority(
  cluster: SimulatedCluster,
  random: Random
): readonly SimulatedNode[] | undefined {
  const running = cluster.intactNodes.filter(({ server }) => server !== undefined)
  const servers = running.map(({ server }) => server as NodeServer)
  const members = (servers[0]?.membership.map?.nodes ?? []).filter(
    ({ state }) => state !== 'removed'
  )
  const machines = [...Map.groupBy(members, ({ id, machine = id }) => machine).values()].map(
    // The processes of a machine share its clock, also one that has lost its disk.
    (records) =>
      cluster.nodes.filter(({ name, server }) => server && records.some(({ id }) => id === name))
  )
  const steady = machines.filter(
    (nodes) =>
      nodes.some((node) => running.includes(node)) &&
      nodes.every(({ clockRate }) => Math.abs(clockRate - 1) < DRIFT_MAX)
  )
  const count = (machines.length >> 1) + 1
  return steady.length < count ? undefined : shuffled(random, steady).slice(0, count).flat()
}
