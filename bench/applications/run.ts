import process from 'node:process'
import { parseCommandLine } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { orderOf } from '../compare/measure.ts'
import { digits, whole } from '../rig/figures.ts'
import { Latencies } from '../rig/latencies.ts'
import { commitOf, machineLine, machineOf } from '../rig/machine.ts'
import { writeResults } from '../rig/report.ts'
import { settle } from '../rig/settle.ts'
import { sumOf } from './application.ts'
import type { ApplicationName } from './applications.ts'
import { helpOf, type Options, parseOptions } from './options.ts'
import {
  auditLines,
  failureLines,
  labelOf,
  progressLine,
  resultsTable,
  type Sample
} from './report.ts'
import { type Subject, startSubjects } from './subjects.ts'

// `npm run bench -- tpcc`, `smallbank` and `retwis`: an application's transactions on KeyMesh, etcd
// and another commit by turns, and then an audit of each. The first argument names the application.

const RAMP_MS_MAX = 1_000
/** A long warm-up is divided, so that no subject is idle for long before the first round. */
const WARM_TURN_SECONDS_MAX = 60

const application = process.argv[2] as ApplicationName
const options = parseCommandLine(
  (args) => parseOptions(application, args.slice(1)),
  helpOf(application)
)
if (options !== undefined) await runInSandbox((sandbox) => run(sandbox, options), options.directory)

async function run(sandbox: Sandbox, options: Options): Promise<number> {
  const { json, directory: _, ...settings } = options
  const machine = await machineOf(sandbox.directory)
  const subjects = await startSubjects(sandbox, options)
  for (const subject of subjects) await load(subject)
  const samples = await measureByTurns(subjects, options)
  const failures = failureLines(samples)
  console.log([resultsTable(samples), '', ...conditions(options), ...failures].join('\n'))
  console.log(`${machineLine(machine)}.`)

  const audits: (Pick<Subject, 'system' | 'layout'> & { faults: readonly string[] })[] = []
  for (const subject of subjects) {
    const { faults } = await subject.run({ type: 'audit' })
    console.log(auditLines(subject, faults).join('\n'))
    audits.push({ system: subject.system, layout: subject.layout, faults })
  }
  if (json !== undefined) {
    const at = new Date().toISOString()
    writeResults(json, { format: 1, at, commit: commitOf(), machine, settings, samples, audits })
  }
  return failures.length > 0 || audits.some(({ faults }) => faults.length > 0) ? 1 : 0
}

async function load(subject: Subject): Promise<void> {
  const began = performance.now()
  const { rows } = await subject.run({ type: 'load' })
  const seconds = (performance.now() - began) / 1_000
  console.error(`load: ${labelOf(subject)}: ${whole(rows)} rows in ${digits(seconds)} s`)
}

async function measureByTurns(subjects: readonly Subject[], options: Options): Promise<Sample[]> {
  const samples: Sample[] = []
  const takeTurns = async (round: number, seconds: number): Promise<void> => {
    for (const subject of orderOf(subjects, round)) {
      const sample = await measure(subject, round, seconds, options)
      console.error(progressLine(sample))
      samples.push(sample)
    }
  }
  const warmTurns = Math.ceil(options.warmSeconds / WARM_TURN_SECONDS_MAX)
  for (let turn = 0; turn < warmTurns; turn++) await takeTurns(0, options.warmSeconds / warmTurns)
  for (let round = 1; round <= options.rounds; round++) await takeTurns(round, options.seconds)
  return samples
}

async function measure(
  subject: Subject,
  round: number,
  seconds: number,
  options: Options
): Promise<Sample> {
  const { system, layout, pids } = subject
  const rampMs = Math.min(RAMP_MS_MAX, (1_000 * seconds) / 5)
  const turn = { inFlight: options.inFlight, rampMs, seconds, pids }
  const outcome = await subject.run({ type: 'measure', turn })
  // The background work of this turn would otherwise slow the next subject down.
  const { isSettled } = await settle(pids, options.seconds / 5, options.seconds)
  const { operations, attemptsPerCommit, failed } = outcome
  const latencies = new Latencies()
  latencies.addEncoded(outcome.latencies)
  return {
    system,
    layout,
    round,
    perSecond: operations / outcome.seconds,
    p99Ms: latencies.at(0.99),
    attemptsPerCommit,
    nodesMicros: sumOf(outcome.cpuMicros, (micros) => micros ?? Number.NaN) / operations,
    clientMicros: outcome.ownMicros / operations,
    failed,
    isSettled
  }
}

function conditions({ sizes, nodes, inFlight, rounds, seconds, warmSeconds }: Options): string[] {
  const size = Object.entries(sizes).map(([name, count]) => `--${name} ${count}`)
  return [
    `Median (min-max) of ${rounds} rounds of ${seconds} s, after ${warmSeconds} s of the same load.`,
    `${application} ${size.join(' ')} on ${nodes} nodes, ${inFlight} transactions in flight.`
  ]
}
