import { parseChoices, parseCommandLine, parseFlags, UserError } from '../../cluster/arguments.ts'
import { loadHash } from '../../src/base/protocol/keys/partitioning.ts'
import { PLACEMENT_NAMES } from '../support/simulation/simulated-cluster.ts'
import { HISTORY_MODES } from './faults/history.ts'
import { ProbeCoverage } from './harness/probe-coverage.ts'
import { runSeed, type SeedChoices, type SeedReport } from './harness/seed.ts'
import { SeedPool, type SeedRun } from './harness/seed-pool.ts'

await loadHash()

/**
 * Any change of the code changes the run of each seed, so a fixed number of them would miss some
 * probe by chance. This many miss one that every 25th seed reaches about once in 200,000 runs.
 */
const PROBE_SEEDS_MAX = 300

const HELP = `npm run simulate -- [options]
  --seeds 100     the number of seeds to run
  --from 1        the first of them
  --workers 2     the number of processes
  --placement P   use only this one: ${PLACEMENT_NAMES.join(', ')}
  --history A,B   use only some of: ${HISTORY_MODES.join(', ')}
  --all-probes    run up to ${PROBE_SEEDS_MAX} seeds until all code probes are reached, or fail;
                  harness/rare-probes.ts lists the exceptions
  --count-probes  print how many seeds have reached each code probe
  --seed NAME     replay only this seed, and print its report`
const FLAGS = {
  seeds: { type: 'string', default: '100' },
  from: { type: 'string', default: '1' },
  seed: { type: 'string' },
  placement: { type: 'string' },
  history: { type: 'string' },
  workers: { type: 'string', default: '2' },
  'all-probes': { type: 'boolean', default: false },
  'count-probes': { type: 'boolean', default: false },
  help: { type: 'boolean', default: false }
} as const
const REPLAY_EVERY = 20

function parseOptions(args: readonly string[]) {
  const values = parseFlags(args, FLAGS, HELP)
  for (const flag of ['seeds', 'from', 'workers'] as const) {
    if (!/^\d+$/.test(values[flag]))
      throw new UserError(`--${flag} must be a whole number; got ${values[flag]}`)
  }
  const placement = PLACEMENT_NAMES.find((name) => name === values.placement)
  if (placement !== values.placement)
    throw new UserError(
      `--placement must be one of ${PLACEMENT_NAMES.join(', ')}; got ${values.placement}`
    )
  const history =
    values.history === undefined
      ? undefined
      : parseChoices('history', values.history, HISTORY_MODES)
  return values.help ? undefined : { ...values, choices: { placement, history } }
}

async function main(values: NonNullable<ReturnType<typeof parseOptions>>): Promise<number> {
  const { choices } = values
  if (values.seed !== undefined) return replay(values.seed, choices)
  const campaign = new Campaign(
    { demandsAll: values['all-probes'], countsAll: values['count-probes'] },
    choices
  )
  const seeds = { from: Number(values.from), count: Number(values.seeds), choices }
  const workers = Number(values.workers)
  const needsMore = (begun: number): boolean => begun < PROBE_SEEDS_MAX && campaign.lacksProbes
  const pool = new SeedPool({ ...seeds, needsMore, workers, replayEvery: REPLAY_EVERY }, (run) =>
    campaign.take(run)
  )
  await pool.run()
  return campaign.end(seeds.count)
}

function replay(seed: string, choices: SeedChoices): number {
  const report = runSeed(seed, undefined, choices)
  console.log(JSON.stringify(report, undefined, 2))
  return report.failure === undefined ? 0 : 1
}

interface ProbeOptions {
  readonly demandsAll: boolean
  readonly countsAll: boolean
}

/** Prints failures as they occur, and a summary at the end. */
class Campaign {
  readonly #began = performance.now()
  readonly #reports = new Map<string, SeedReport>()
  readonly #coverage = new ProbeCoverage()
  readonly #probes: ProbeOptions
  readonly #replayFlags: string
  #replayed = 0
  #mismatches = 0

  constructor(probes: ProbeOptions, choices: SeedChoices) {
    this.#replayFlags = Object.entries(choices)
      .map(([flag, value]) => (value === undefined ? '' : ` --${flag} ${value}`))
      .join('')
    this.#probes = probes
  }

  get lacksProbes(): boolean {
    return this.#probes.demandsAll && this.#coverage.missed.length > 0
  }

  take({ report, probes, isReplay }: SeedRun): void {
    const { seed, traceHash, failure } = report
    const first = this.#reports.get(seed)
    if (isReplay && first !== undefined) {
      this.#replayed++
      if (first.traceHash === traceHash) return
      this.#mismatches++
      console.log(`seed ${seed}: two runs differ: ${first.traceHash}, ${traceHash}`)
      return
    }
    this.#reports.set(seed, report)
    this.#coverage.add(probes)
    if (failure === undefined) return
    console.log(`seed ${seed}: ${failure}`)
    console.log(`  replay: npm run simulate -- --seed ${seed}${this.#replayFlags}`)
  }

  /** Prints the summary and returns the exit code. */
  end(count: number): number {
    const reports = [...this.#reports.values()]
    const failure = reports.filter((report) => report.failure !== undefined).length
    const sum = (of: (report: SeedReport) => number): number =>
      reports.reduce((total, report) => total + of(report), 0)
    const simulatedMs = sum((one) => one.simulatedMs)
    const faults = sum((one) => one.faults)
    const operations = sum((one) => one.operations)
    const kinds = new Set(reports.flatMap(({ compared }) => Object.keys(compared)))
    const { missed, unknown } = this.#coverage
    const badProbes = this.#probes.demandsAll ? missed.length + unknown.length : 0
    const bad = failure + this.#mismatches + badProbes
    console.log(
      [
        `${reports.length} seeds, ${failure} broken`,
        `${this.#replayed} replayed in another process, ${this.#mismatches} replay mismatches`,
        `${(simulatedMs / 3_600_000).toFixed(2)} simulated hours`,
        `${faults} faults, ${sum((one) => one.events)} events`,
        `${operations} operations checked`,
        `${sum((one) => one.ok)} answered, ${sum((one) => one.unknown)} unknown`,
        ...[...kinds].map((kind) => `  compared ${sum((one) => one.compared[kind] ?? 0)} ${kind}`),
        ...describeClusters(reports).map((line) => `  ${line}`),
        ...this.#coverage.report(this.#probes.countsAll),
        `${((performance.now() - this.#began) / 1_000).toFixed(1)} s`
      ].join('\n')
    )
    console.log(`${reports.length - failure} passed, ${bad} failed`)
    return bad === 0 && reports.length >= count ? 0 : 1
  }
}

/** Returns a line for each parameter of the clusters: how many seeds drew each of its values. */
function describeClusters(reports: readonly SeedReport[]): string[] {
  const draws = reports.flatMap(({ cluster }) => Object.entries(cluster))
  return Array.from(
    Map.groupBy(draws, ([name]) => name),
    ([name, own]) => {
      const byValue = Map.groupBy(own, ([, value]) => value)
      const counts = Array.from(byValue, ([value, seeds]) => `${value} in ${seeds.length}`)
      return `${name}: ${counts.sort().join(', ')}`
    }
  )
}

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) process.exitCode = await main(options)
