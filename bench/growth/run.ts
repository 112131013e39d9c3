import process from 'node:process'
import { parseCommandLine, UserError } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { BUSY_KEY_LOADS } from '../load/job.ts'
import { whole } from '../rig/figures.ts'
import { commitOf, type Machine, machineLine, machineOf } from '../rig/machine.ts'
import { writeResults } from '../rig/report.ts'
import { openExternal } from './external-cluster.ts'
import { type Setup, startEmulated, startPinned } from './local-cluster.ts'
import { measureRound, type Sample, warmUp } from './measure.ts'
import { HELP, type Options, parseOptions } from './options.ts'
import { growthTable, warningsOf } from './report.ts'
import type { Subject } from './subject.ts'

// `npm run bench -- growth`: does a cluster get faster with more nodes?

/** The disk sync of an emulated machine. */
const SYNC_MS = 0.25

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await runInSandbox((sandbox) => run(sandbox, options), options.directory)

async function run(sandbox: Sandbox, options: Options): Promise<number> {
  const { json, directory: _, commit: other, ...settings } = options
  const commit = other ?? commitOf()
  const machine = await machineOf(sandbox.directory)
  const at = new Date().toISOString()
  // All clusters start before any warms up, so that a wrong setting ends the run early.
  const subjects: Subject[] = []
  for await (const subject of startSubjects({ sandbox, options }, machine)) subjects.push(subject)
  for (const subject of subjects) await warmUp(subject, options)
  const samples: Sample[] = []
  for (let round = 0; round < options.rounds; round++) {
    samples.push(...(await measureRound(subjects, round, options)))
    const results = { format: 1, at, commit, machine, settings, samples }
    if (json !== undefined) writeResults(json, { ...results, warnings: warningsOf(samples) })
  }
  console.log(`${growthTable(samples)}\n\n${conditions(options)}`)
  console.log(`Commit ${commit} on ${machineLine(machine)}.`)
  for (const warning of warningsOf(samples)) console.log(`warning: ${warning}`)
  return samples.some(({ failed }) => failed.length > 0) ? 1 : 0
}

/** Starts one cluster at a time. The others are compared with the first. */
async function* startSubjects(setup: Setup, machine: Machine): AsyncGenerator<Subject> {
  const { mode } = setup.options
  if (mode.type === 'external') {
    yield await openExternal(setup, mode.endpoints)
  } else if (process.platform !== 'linux') {
    throw new UserError('emulated machines need Linux')
  } else if (mode.type === 'check') {
    yield await startPinned(setup, mode.cluster)
    yield await startEmulated(setup, mode.cluster, machine.fdatasyncMs.p50)
  } else {
    for (const cluster of mode.clusters) yield await startEmulated(setup, cluster, SYNC_MS)
  }
}

function conditions({ mode, rounds, seconds, inFlight, keys, slowdown }: Options): string {
  return [
    mode.type === 'external'
      ? 'The commit and the machine below are those of the load generator.'
      : `Emulated machines run ${slowdown} times slower, and their rates are in emulated time.`,
    `Median (min-max) of ${rounds} × ${seconds} s. Multiples of the first cluster, round by round.`,
    `Per node: ${whole(inFlight)} calls in flight and ${whole(keys)} keys.`,
    `Only the calls of ${BUSY_KEY_LOADS.join(', ')} conflict. Retries are per commit.`
  ].join('\n')
}
