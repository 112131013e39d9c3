import { UserError } from '../../cluster/arguments.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { type Random, seededRandom } from '../../src/base/platform/random.ts'
import type { Topology, TortureCluster } from './cluster.ts'
import type { Fault } from './faults/fault.ts'
import { isIsolated } from './isolation.ts'
import type { Options } from './options.ts'
import type { RoundReport } from './round.ts'
import { RoundRunner } from './round-runner.ts'
import { formatSummary } from './summary.ts'

const ROUNDS_PER_CLUSTER = 8

interface Run {
  readonly options: Options
  readonly usesNamespaces: boolean
  readonly hasTimeLeft: () => boolean
  readonly reports: RoundReport[]
  readonly anomalies: string[]
  readonly skipped: Map<string, string>
}

/** Runs rounds on a series of new clusters until the time is up or an anomaly is found. */
export async function torture(sandbox: Sandbox, options: Options): Promise<number> {
  const random = seededRandom(options.seed)
  const startedAt = performance.now()
  const hasTimeLeft = (): boolean => performance.now() - startedAt < options.minutes * 60_000
  const usesNamespaces = isIsolated && options.network !== 'proxies'
  const [reports, anomalies, skipped] = [[], [], new Map<string, string>()]
  const run: Run = { options, usesNamespaces, hasTimeLeft, reports, anomalies, skipped }
  for (let i = 1; shouldContinue(run); i++)
    await runCluster(run, sandbox, random.fork(`c${i}`), `c${i}`)
  if (run.anomalies.length > 0) sandbox.keep()
  console.log(formatSummary({ ...run, tookMs: performance.now() - startedAt }))
  return run.anomalies.length === 0 ? 0 : 1
}

const shouldContinue = ({ hasTimeLeft, anomalies }: Run): boolean =>
  hasTimeLeft() && anomalies.length === 0

async function runCluster(run: Run, sandbox: Sandbox, random: Random, name: string): Promise<void> {
  const topology = drawTopology(random, run.options)
  const log = (message: string): void => console.log(message)
  const runner = await RoundRunner.open(sandbox, {
    name,
    topology,
    usesNamespaces: run.usesNamespaces,
    jepsen: run.options.jepsen,
    log
  })
  console.log(`${name}: ${topology.nodes} nodes, ${topology.partitions} partitions`)
  const reports: RoundReport[] = []
  const reportAnomalies = (anomalies: readonly string[]): void => {
    for (const anomaly of anomalies) console.log(`ANOMALY ${anomaly}`)
    run.anomalies.push(...anomalies)
  }
  for (let i = 1; i <= ROUNDS_PER_CLUSTER && shouldContinue(run); i++) {
    const fault = drawFault(random, run, runner.cluster)
    const report = await runner.run(`${name}-r${i}`, fault, random.fork(`r${i}`))
    reports.push(report)
    reportAnomalies(report.anomalies)
  }
  run.reports.push(...reports)
  if (run.anomalies.length === 0) reportAnomalies(await runner.findLostWrites(reports))
  await runner.close()
}

function drawTopology(random: Random, { nodes }: Options): Topology {
  const count = nodes === 0 ? [3, 3, 5][random.below(3)] : nodes
  const partitions = [1, 4, 16][random.below(3)] ?? 1
  return { nodes: count ?? 3, replicas: count === 5 && random.below(2) === 0 ? 5 : 3, partitions }
}

function drawFault(random: Random, { options, skipped }: Run, cluster: TortureCluster): Fault {
  const possible = options.only.filter(({ name, skipReason }) => {
    const reason = skipReason(cluster)
    if (reason !== undefined) skipped.set(name, reason)
    return reason === undefined
  })
  const choice = possible[random.below(Math.max(1, possible.length))]
  if (choice !== undefined) return choice
  throw new UserError([...skipped].map(([name, reason]) => `${name}: ${reason}`).join('\n'))
}
