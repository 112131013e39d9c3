import { parseCommandLine, parseFlags } from '../../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../../cluster/sandbox.ts'
import { seededRandom } from '../../../src/base/platform/random.ts'
import {
  CURRENT_BUILD,
  LATEST_RELEASE,
  releasedBuild,
  releasedBuilds
} from '../../support/processes/released.ts'
import { describeLayout } from '../layout.ts'
import type { RoundReport } from '../round.ts'
import { RoundRunner } from '../round-runner.ts'
import { formatSummary } from '../summary.ts'
import { NODES_MAX, PHASES, TOPOLOGY } from './phases.ts'

// `npm test -- regrouping` updates and upgrades a released cluster, regroups it into sets of nodes,
// and grows it from three to nine nodes. Each phase is a round of the torture test, with kills, and
// with a client of every release.

const HELP = `npm test -- regrouping [options]
  --seed TEXT    determines the calls and which nodes are killed
  --help
Exit code 1 means that an anomaly was found. Data, logs and histories are then preserved.`

const FLAGS = {
  seed: { type: 'string', default: '1' },
  help: { type: 'boolean', default: false }
} as const

/** Long enough for an election. */
const DOWN_MS_MAX = 2_500
/** What each client must commit in each phase. */
const TRANSFERS_MIN = 10

const seed = parseCommandLine((args) => {
  const values = parseFlags(args, FLAGS, HELP)
  return values.help ? undefined : values.seed
}, HELP)
if (seed !== undefined) await runInSandbox((sandbox) => run(sandbox, seed))

async function run(sandbox: Sandbox, seed: string): Promise<number> {
  const released = releasedBuild(LATEST_RELEASE)
  if (released === undefined) return 1
  const startedAt = performance.now()
  const log = (message: string): void => {
    const seconds = ((performance.now() - startedAt) / 1_000).toFixed(1)
    console.log(`${seconds.padStart(7)} s  ${message}`)
  }
  const usesNamespaces = false
  const runner = await RoundRunner.open(sandbox, {
    name: 'cluster',
    topology: TOPOLOGY,
    nodesMax: NODES_MAX,
    initialProgram: released.programUrl,
    clientBuilds: [...releasedBuilds(), CURRENT_BUILD],
    keepsLogsSetting: true,
    usesNamespaces,
    msMax: DOWN_MS_MAX,
    log
  })
  const reports: RoundReport[] = []
  const anomalies: string[] = []
  for (const phase of PHASES) {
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
