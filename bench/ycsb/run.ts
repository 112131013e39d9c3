import process from 'node:process'
import { parseCommandLine, UserError } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { orderOf } from '../compare/measure.ts'
import { whole } from '../rig/figures.ts'
import { commitOf, isInMemory, machineLine, machineOf } from '../rig/machine.ts'
import { writeResults } from '../rig/report.ts'
import { requireEviction } from './eviction.ts'
import { type Footprint, footprintOf, measure, type Sample, type Turn } from './measure.ts'
import { HELP, type Options, parseOptions } from './options.ts'
import { failuresOf, footprintLine, ratesTable, sampleLines } from './report.ts'
import { startSubjects } from './subjects.ts'
import { WORKLOADS, type WorkloadName } from './workloads.ts'

// `npm run bench -- ycsb`: YCSB's core workloads on data that is larger than the stores' caches.

const CALLERS = 64
const LOAD_CALLERS = 512
/** Larger values are loaded by `CALLERS`, and their fixed rates fall in proportion. */
const SMALL_VALUE_BYTES_MAX = 4_000

/** V8 needs about 50,000 calls to compile their code, so a warm-up outlasts a measurement. */
const WARM_UP_FACTOR = 2
/** The background work after a load grows with it: 30 s cover that of 500,000 records. */
const AFTER_LOAD_SECONDS_PER_RECORD = 30 / 500_000

const LEGEND = [
  'CPU is per call, of all nodes + the client. Bytes written are those of the whole machine,',
  'and in parentheses those that Linux charged to the nodes; each is an upper bound.'
].join('\n')

async function run(sandbox: Sandbox, options: Options): Promise<number> {
  if (process.platform !== 'linux') throw new UserError('this benchmark needs Linux')
  if (options.workloads.some((name) => WORKLOADS[name].isCold)) requireEviction()
  const machine = await machineOf(sandbox.directory)
  const header = { format: 1, at: new Date().toISOString(), commit: commitOf(), machine }
  console.log(machineLine(machine))
  if (isInMemory(machine)) console.error('the data is in memory; choose a disk with --dir')
  const { records, values, valueBytes, nodes, json } = options
  const data = `${whole(records)} ${values} values of ${whole(valueBytes)} bytes`
  console.log(`Commit ${header.commit}; ${data}; nodes: ${nodes}.\n${LEGEND}\n`)
  const subjects = await startSubjects(sandbox, options)
  const samples: Sample[] = []
  const save = (footprints: readonly Footprint[]): void => {
    if (json !== undefined)
      writeResults(json, { ...header, settings: options, samples, footprints })
  }
  const rounds = [loadTurns(options), warmUpTurns(options)]
  for (const name of options.workloads.filter((one) => !WORKLOADS[one].followsLoad))
    rounds.push(...Array.from({ length: options.rounds }, () => turnsOf(name, options)))
  for (const [round, turns] of rounds.entries()) {
    for (const subject of orderOf(subjects, round)) {
      const waiting = subjects.filter((other) => other !== subject)
      for (const turn of turns) {
        const sample = await measure(subject, waiting, turn, options)
        console.log(sampleLines(sample))
        samples.push(sample)
        save([])
      }
    }
  }
  const footprints = subjects.map(footprintOf)
  save(footprints)
  const failures = samples.reduce((sum, sample) => sum + failuresOf(sample), 0)
  console.log(`\n${footprints.map(footprintLine).join('\n')}\n\n${ratesTable(samples)}\n`)
  console.log(`${whole(failures)} calls failed`)
  return failures === 0 ? 0 : 1
}

function loadTurns({ records, valueBytes, keys, workloads, seconds }: Options): Turn[] {
  const callers = valueBytes > SMALL_VALUE_BYTES_MAX ? CALLERS : LOAD_CALLERS
  const pace = { type: 'counted', callers, calls: records } as const
  const afterLoad = Math.max(seconds, Math.round(AFTER_LOAD_SECONDS_PER_RECORD * records))
  const peak = { type: 'timed', callers: CALLERS, seconds: afterLoad } as const
  const following = workloads.flatMap((workload) => {
    const { mix, followsLoad } = WORKLOADS[workload]
    return followsLoad ? [{ workload, job: { mix, keys, pace: peak }, followsLoad }] : []
  })
  const job = { mix: { insert: 100 }, keys, pace }
  return [{ workload: 'load', job, skipsSettling: following.length > 0 }, ...following]
}

/** Lets V8 compile the code of reads and updates, and that of scans if they will be measured. */
function warmUpTurns({ workloads, keys, seconds }: Options): Turn[] {
  const hasScans = workloads.some((name) => WORKLOADS[name].mix.scan)
  const mixes = [WORKLOADS.A.mix, ...(hasScans ? [{ scan: 100 }] : [])]
  const pace = { type: 'timed', callers: CALLERS, seconds: WARM_UP_FACTOR * seconds } as const
  return mixes.map((mix) => ({ workload: 'warm-up', job: { mix, keys, pace } }))
}

function turnsOf(workload: WorkloadName, options: Options): Turn[] {
  const { mix, keys = options.keys, isCold = false, perSecond } = WORKLOADS[workload]
  const { seconds, valueBytes, measuresLatency } = options
  const offered = Math.ceil(perSecond / Math.max(1, valueBytes / SMALL_VALUE_BYTES_MAX))
  const peak = { type: 'timed', callers: CALLERS, seconds } as const
  const fixed = { type: 'fixed', perSecond: offered, seconds } as const
  return (measuresLatency ? [peak, fixed] : [peak]).map((pace) => {
    const job = { mix, keys, pace, ...(isCold && { cachedKeySeconds: seconds }) }
    return { workload, job, isCold }
  })
}

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await runInSandbox((sandbox) => run(sandbox, options), options.directory)
