import { parseCommandLine } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { startBuild } from '../compare/cluster.ts'
import { measureRounds, type Sample, warmUpByTurns } from '../compare/measure.ts'
import { comparisonTable, writeJson } from '../compare/report.ts'
import type { Load } from '../load/job.ts'
import { childSandbox } from '../rig/child-sandbox.ts'
import { spread } from '../rig/figures.ts'
import { CURRENT_BUILD } from '../rig/keymesh.ts'
import { machineLine, machineOf } from '../rig/machine.ts'
import { type Measurement, measurementTable } from '../rig/measurements.ts'
import { measureFeed } from './feed.ts'
import { HELP, type HistoryOptions, parseOptions, SET_HISTORY } from './options.ts'

// `npm run bench -- history`: clusters with and without history, alternating in one run.

const PLAIN = 'no history'
const RECORDING = 'history'

async function run(parent: Sandbox, options: HistoryOptions): Promise<number> {
  const machine = await machineOf(parent.directory)
  const measurements: Measurement[] = []
  const samples: Record<number, readonly Sample[]> = {}
  for (const size of options.sizes) {
    const sandbox = childSandbox(parent)
    const measured = await measureSize(sandbox, size, options)
    samples[size] = measured.samples
    measurements.push(
      ...measured.measurements.map((one) => ({ ...one, what: `${size} nodes, ${one.what}` }))
    )
    sandbox.disposeSync()
    await sandbox[Symbol.asyncDispose]()
  }
  console.log(`${measurementTable(measurements)}\n${machineLine(machine)}`)
  writeJson(machine, options, { samples, measurements })
  return 0
}

async function measureSize(sandbox: Sandbox, size: number, options: HistoryOptions) {
  const { only, loads } = options
  const start = async (name: string) => {
    const cluster = await startBuild(sandbox, { name, ...CURRENT_BUILD }, options, size)
    if (name === RECORDING) await cluster.processes.run(...SET_HISTORY)
    await cluster.fill()
    return { processes: cluster.processes, target: await cluster.target('client') }
  }
  const [plain, recording] = [await start(PLAIN), await start(RECORDING)]
  const loaded = only.includes('cost') ? [plain, recording] : [recording]
  const targets = loaded.map(({ target }) => target)
  await warmUpByTurns(targets, loads, options)
  const samples = await measureRounds(targets, loads, options)
  const measurements: Measurement[] = []
  if (only.includes('cost')) {
    console.log(`${size} nodes\n\n${comparisonTable(samples, PLAIN)}\n`)
    measurements.push(...loads.map((load) => costOf(samples, load)))
  }
  for (const load of only.includes('feed') ? loads : []) {
    const peak = spread(ratesOf(samples, RECORDING, load)).median
    measurements.push(...(await measureFeed(recording, { load, peak }, options)))
  }
  return { samples, measurements }
}

const ratesOf = (samples: readonly Sample[], name: string, load: Load): number[] =>
  samples.filter((one) => one.name === name && one.load === load).map((one) => one.perSecond)

function costOf(samples: readonly Sample[], load: Load): Measurement {
  const without = ratesOf(samples, PLAIN, load)
  const ratios = ratesOf(samples, RECORDING, load).map((rate, i) => rate / (without[i] as number))
  return { what: `${load}: calls with history`, value: 100 * spread(ratios).median, unit: '%' }
}

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await runInSandbox((sandbox) => run(sandbox, options), options.directory)
