import { existsSync } from 'node:fs'
import { pathToFileURL } from 'node:url'
import { parseChoices, parseCommandLine, parseFlags, UserError } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { DEFAULT_LOADS, isTransaction, type Load } from '../load/job.ts'
import { childSandbox } from '../rig/child-sandbox.ts'
import { whole } from '../rig/figures.ts'
import { count } from '../rig/flags.ts'
import { buildAt, CURRENT_BUILD } from '../rig/keymesh.ts'
import { commitOf, machineOf } from '../rig/machine.ts'
import { buildCommit, resolveCommit } from './build.ts'
import { type Api, HTTP_WARM_SHARE, type NamedBuild, startBuild } from './cluster.ts'
import { COUNTED_LOADS, type CountedLoad } from './counted-loads.ts'
import {
  logProgress,
  measureCalls,
  measureRounds,
  orderOf,
  type Sample,
  type Target,
  warmUpByTurns
} from './measure.ts'
import { CALLS_MAX, FLAGS, FLAGS_HELP, type Options, optionsOf } from './options.ts'
import { comparisonTable, conditions, writeJson } from './report.ts'
import { countWork, type WorkPerCall, workTable } from './work.ts'

// `npm run bench -- compare COMMIT`: the current build and another commit, alternating in one run.

interface CompareOptions extends Options {
  readonly baseline: string
  readonly only: readonly ('work' | 'new' | 'warm')[]
  readonly counted: readonly CountedLoad[]
  readonly apis: readonly Api[]
  readonly loads: readonly Load[]
  readonly newRounds: number
  readonly newPuts: number
}

const HELP = `npm run bench -- compare COMMIT [options]
  --only work,new,warm count the work of calls; measure new nodes; measure warm nodes
  --counted ${Object.keys(COUNTED_LOADS)}
                       the calls whose work is counted
  --loads put,get,txn  any of ${DEFAULT_LOADS.join(', ')}
  --http               measure HTTP as well as the client
  --new-rounds 3       new clusters of each build
  --new-puts 5000      puts on a new cluster; then 3 times as many gets, 1/3 as many transactions
${FLAGS_HELP}`

const COMPARE_FLAGS = {
  ...FLAGS,
  only: { type: 'string', default: 'work,new,warm' },
  counted: { type: 'string', default: Object.keys(COUNTED_LOADS).join() },
  loads: { type: 'string', default: 'put,get,txn' },
  http: { type: 'boolean', default: false },
  'new-rounds': { type: 'string', default: '3' },
  'new-puts': { type: 'string', default: '5000' }
} as const

/** Writing more keys for the reads to find would warm up the new nodes. */
const NEW_KEYS_MAX = 1_000

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined)
  await runInSandbox((sandbox) => compare(sandbox, options), options.directory)

function parseOptions(args: readonly string[]): CompareOptions | undefined {
  if (args.includes('--help')) return undefined
  const [revision, ...flags] = args
  if (revision === undefined || revision.startsWith('-')) {
    throw new UserError(`the first argument must be the commit to compare with\n${HELP}`)
  }
  const values = parseFlags(flags, COMPARE_FLAGS, HELP)
  const baseline = resolveCommit(revision)
  if (baseline === undefined) {
    throw new UserError(`no commit ${revision} in this clone: check the name, or fetch the history`)
  }
  return {
    ...optionsOf(values),
    baseline,
    only: parseChoices('only', values.only, ['work', 'new', 'warm']),
    counted: parseChoices('counted', values.counted, Object.keys(COUNTED_LOADS) as CountedLoad[]),
    apis: values.http ? ['client', 'HTTP'] : ['client'],
    loads: parseChoices('loads', values.loads, DEFAULT_LOADS),
    newRounds: count('new-rounds', values['new-rounds'], 100),
    newPuts: count('new-puts', values['new-puts'], CALLS_MAX)
  }
}

async function compare(sandbox: Sandbox, options: CompareOptions): Promise<number> {
  const { baseline, only, newRounds, warmPuts, rounds, seconds } = options
  const builds = [
    { name: baseline, ...buildAt(pathToFileURL(`${buildCommit(baseline)}/`)) },
    { name: 'current', ...CURRENT_BUILD }
  ]
  const machine = await machineOf(sandbox.directory)
  const work = only.includes('work') ? await countBoth(builds, options) : []
  const samples = {
    new: only.includes('new') ? await measureNew(sandbox, builds, options) : [],
    warm: only.includes('warm') ? await measureWarm(sandbox, builds, options) : []
  }
  const titles = {
    new: `New nodes: the first calls of ${newRounds} clusters per build`,
    warm: `Warm nodes: ${rounds} rounds of ${seconds} s after ${whole(warmPuts)} puts`
  }
  for (const phase of only) {
    if (phase === 'work') continue
    console.log(`${titles[phase]}\n\n${comparisonTable(samples[phase], baseline)}\n`)
  }
  if (only.some((phase) => phase !== 'work')) {
    console.log(`Median (min-max). Ratio: current (${commitOf()}) ÷ ${baseline}, round by round.`)
    console.log(conditions(machine, options))
  }
  writeJson(machine, options, { work, ...samples })
  return 0
}

/** Counts both builds at once, and prints the table. */
async function countBoth(
  builds: readonly NamedBuild[],
  { baseline, counted }: CompareOptions
): Promise<WorkPerCall[]> {
  console.error('counting the work of calls')
  const urls = builds.map(({ client }) => new URL('../testing/index.js', client).href)
  if (!urls.every((url) => existsSync(new URL(url))))
    throw new UserError(`${baseline} has no simulator to count work in; use --only new,warm`)
  const counts = await Promise.all(urls.map((url) => countWork(url, counted)))
  const [before = {}, after = {}] = counts
  const title =
    'Tokens of code run and bytes allocated per call, in the client and three simulated nodes'
  console.log(`${title}\n\n${workTable(baseline, before, after)}\n`)
  return counts
}

async function measureNew(
  sandbox: Sandbox,
  builds: readonly NamedBuild[],
  options: CompareOptions
): Promise<Sample[]> {
  const samples: Sample[] = []
  for (let round = 0; round < options.newRounds; round++) {
    for (const api of options.apis) {
      for (const build of orderOf(builds, round)) {
        samples.push(...(await measureFirstCalls(sandbox, build, api, options)))
      }
    }
  }
  return samples
}

/** Measures by count, so that both builds have served the same calls when each load starts. */
async function measureFirstCalls(
  parent: Sandbox,
  build: NamedBuild,
  api: Api,
  options: CompareOptions
): Promise<Sample[]> {
  const sandbox = childSandbox(parent)
  const keys = Math.min(options.keys, NEW_KEYS_MAX)
  const cluster = await startBuild(sandbox, build, { ...options, keys })
  const target = await cluster.target(api)
  const firstAfterPuts = options.loads.find((load) => load !== 'put')
  const samples: Sample[] = []
  for (const load of options.loads) {
    if (load === firstAfterPuts) await cluster.fill()
    const factor = load === 'put' ? 1 : isTransaction(load) ? 1 / 3 : 3
    const sample = await measureCalls(target, load, options.newPuts * factor, options)
    logProgress('new nodes', sample)
    samples.push(sample)
  }
  // The data is discarded, so a graceful shutdown would only take time.
  sandbox.disposeSync()
  await sandbox[Symbol.asyncDispose]()
  return samples
}

async function measureWarm(
  sandbox: Sandbox,
  builds: readonly NamedBuild[],
  options: CompareOptions
): Promise<Sample[]> {
  const targets: Target[] = []
  for (const build of builds) {
    const cluster = await startBuild(childSandbox(sandbox), build, options)
    await cluster.fill()
    for (const api of options.apis) targets.push(await cluster.target(api))
  }
  const paired = options.apis.flatMap((api) => targets.filter((target) => target.api === api))
  await warmUpByTurns(paired, options.loads, options, ({ api }) =>
    api === 'HTTP' ? HTTP_WARM_SHARE : 1
  )
  return await measureRounds(paired, options.loads, options)
}
