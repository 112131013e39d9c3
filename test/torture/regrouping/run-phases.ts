import { parseCommandLine, parseFlags } from '../../../cluster/arguments.ts'
import type { Sandbox } from '../../../cluster/sandbox.ts'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { ALWAYS_SUPPORTED, type Fault } from '../faults/fault.ts'
import { describeLayout } from '../layout.ts'
import type { RoundReport } from '../round.ts'
import { RoundRunner, type RoundRunnerOptions } from '../round-runner.ts'
import { formatSummary } from '../summary.ts'
import { Operator, PhaseFailure } from './operator.ts'

const FLAGS = {
  seed: { type: 'string', default: '1' },
  help: { type: 'boolean', default: false }
} as const

/** Long enough for an election. */
const DOWN_MS_MAX = 2_500
/** What each client must commit in each phase. */
const TRANSFERS_MIN = 10

interface Scenario
  extends Pick<RoundRunnerOptions, 'topology' | 'nodesMax' | 'initialProgram' | 'clientBuilds'> {
  readonly phases: readonly Fault[]
}

/** Reads the command line of `program`. Returns undefined after printing the help or an error. */
export function readSeed(program: string): string | undefined {
  const help = `node ${program} [options]
  --seed TEXT    determines the calls and which nodes are killed
  --help
Exit code 1 means that an anomaly was found. Data, logs and histories are then preserved.`
  return parseCommandLine((args) => {
    const values = parseFlags(args, FLAGS, help)
    return values.help ? undefined : values.seed
  }, help)
}

export function phase(name: string, run: (operator: Operator) => Promise<void>): Fault {
  return {
    name,
    skipReason: ALWAYS_SUPPORTED,
    inject: async (context) => {
      const operator = new Operator(context)
      try {
        await run(operator)
        await operator.awaitCalls()
        await operator.runReleased('cluster', 'nodes')
        return []
      } catch (error) {
        if (error instanceof PhaseFailure) return [`${name}: ${error.message}`]
        throw error
      }
    }
  }
}

/** Runs each phase as a round of the torture test, and returns the exit code. */
export async function runPhases(
  sandbox: Sandbox,
  seed: string,
  scenario: Scenario
): Promise<number> {
  const startedAt = performance.now()
  const log = (message: string): void => {
    const seconds = ((performance.now() - startedAt) / 1_000).toFixed(1)
    console.log(`${seconds.padStart(7)} s  ${message}`)
  }
  const usesNamespaces = false
  const runner = await RoundRunner.open(sandbox, {
    name: 'cluster',
    ...scenario,
    keepsLogsSetting: true,
    usesNamespaces,
    msMax: DOWN_MS_MAX,
    log
  })
  const reports: RoundReport[] = []
  const anomalies: string[] = []
  for (const phase of scenario.phases) {
    const report = await runner.run(phase.name, phase, seededRandom(seed).fork(phase.name))
    reports.push(report)
    log(
      `${phase.name} transfers: ${[...report.transfers].map((pair) => pair.join(' ')).join(', ')}`
    )
    log(`${phase.name} result: ${describeLayout(await runner.cluster.status(0))}`)
    anomalies.push(...report.anomalies, ...findStalledClients(report))
    if (anomalies.length > 0) break
  }
  if (anomalies.length === 0) anomalies.push(...(await runner.findLostWrites(reports)))
  await runner.close()
  if (anomalies.length > 0) sandbox.keep()
  for (const anomaly of anomalies) console.log(`ANOMALY ${anomaly}`)
  const outcome = { reports, anomalies, usesNamespaces, tookMs: performance.now() - startedAt }
  console.log(formatSummary({ ...outcome, skipped: new Map(), options: { seed } }))
  return anomalies.length === 0 ? 0 : 1
}

function findStalledClients({ fault, transfers }: RoundReport): string[] {
  return [...transfers]
    .filter(([, count]) => count < TRANSFERS_MIN)
    .map(([client, count]) => `${client} committed only ${count} transfers during ${fault}`)
}
