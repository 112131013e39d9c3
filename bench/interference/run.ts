import { parseCommandLine } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { runClosedLoop } from '../load/closed-loop.ts'
import { whole } from '../rig/figures.ts'
import { clientModule, openClient, startKeyMesh } from '../rig/keymesh.ts'
import { commitOf, machineLine, machineOf } from '../rig/machine.ts'
import { writeResults } from '../rig/report.ts'
import { type Load, type Loads, prepareLoads } from './loads.ts'
import { HELP, type Options, parseOptions } from './options.ts'
import { failureLines, labelOf, MAIN_CALLS_PER_ADDED, pairsTable, type Sample } from './report.ts'

// `npm run bench -- interference`: how much a tenth of one load slows another down, on the same
// keys and the same client.

const RAMP_MS = 250

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await runInSandbox((sandbox) => run(sandbox, options), options.directory)

async function run(sandbox: Sandbox, options: Options): Promise<number> {
  const { json, directory: _, ...settings } = options
  const machine = await machineOf(sandbox.directory)
  const clusters: { nodes: number; samples: readonly Sample[] }[] = []
  for (const nodes of options.nodes) {
    const samples = await measureCluster(sandbox, nodes, options)
    clusters.push({ nodes, samples })
    console.log([`${nodes} nodes\n`, pairsTable(samples), ...failureLines(samples), ''].join('\n'))
  }
  console.log(`One client, ${options.inFlight} calls in flight, ${whole(options.keys)} keys.`)
  console.log(`${machineLine(machine)}.`)
  if (json !== undefined) {
    const at = new Date().toISOString()
    writeResults(json, { format: 1, at, commit: commitOf(), machine, settings, clusters })
  }
  return clusters.some(({ samples }) => failureLines(samples).length > 0) ? 1 : 0
}

async function measureCluster(sandbox: Sandbox, nodes: number, options: Options) {
  const { pairs, rounds, partitions, keys, warmSeconds } = options
  const cluster = await startKeyMesh(sandbox, nodes, partitions, { name: `${nodes}-nodes` })
  const kv = await openClient(cluster.seeds)
  const loads = await prepareLoads(kv, keys)
  await loads.fill()
  const used = new Set(pairs.flatMap(({ main, beside }) => [main, beside]))
  for (const load of used)
    await measure(loads, load, undefined, { ...options, seconds: warmSeconds })
  const samples: Sample[] = []
  for (let round = 1; round <= rounds; round++) {
    // A load runs alone right before its pairs, because the machine's speed drifts.
    for (const main of used) {
      const added = pairs.filter((pair) => pair.main === main).map(({ beside }) => beside)
      for (const beside of [undefined, ...added]) {
        const sample = { round, main, beside, ...(await measure(loads, main, beside, options)) }
        console.error(`round ${round}, ${labelOf(sample)}: ${whole(sample.perSecond)} calls/s`)
        samples.push(sample)
      }
    }
  }
  await kv.close()
  await cluster.stop()
  return samples
}

/** Both loads have the same callers, as the requests of a server do. */
async function measure(
  { calls, fill }: Loads,
  main: Load,
  beside: Load | undefined,
  { inFlight, seconds }: Options
): Promise<Pick<Sample, 'perSecond' | 'failed'>> {
  const { KeyMeshError } = await clientModule()
  const mix = Array.from({ length: MAIN_CALLS_PER_ADDED }, () => calls[main])
  if (beside !== undefined) mix.push(calls[beside])
  let made = 0
  const call = async (): Promise<true> => {
    await mix[made++ % mix.length]?.()
    return true
  }
  const codeOf = (error: unknown): string => {
    if (error instanceof KeyMeshError) return error.code
    throw error
  }
  const job = { inFlight, seconds, rampMs: RAMP_MS, pids: [], firstNode: 0 }
  const outcome = await runClosedLoop(job, call, codeOf)
  // The next loads must not find large values.
  if (main === 'large' || beside === 'large') await fill()
  const mainCalls = (outcome.operations * MAIN_CALLS_PER_ADDED) / mix.length
  return { perSecond: mainCalls / outcome.seconds, failed: outcome.failed }
}
