import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { getPriority, setPriority, tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseChoices, parseCommandLine, parseFlags, UserError } from '../cluster/arguments.ts'
import { changedSteps } from './ci/changed.ts'
import { openCheckout } from './ci/checkout.ts'
import { groupOf, longParts, PART_MINUTES, type Part } from './long-parts.ts'
import { FACTS_FILE, sumFacts } from './report/facts.ts'
import { STEP_VARIABLE } from './report/progress.ts'
import {
  countReport,
  describeSlowFiles,
  formatDuration,
  formatSummary,
  type SuiteResult,
  type VitestReport
} from './report/summary.ts'
import {
  BUILD,
  fileSteps,
  furtherSeeds,
  SHORT_SEEDS,
  type Step,
  SUITES,
  type Suite
} from './steps.ts'
import { LENGTHS_VARIABLE, type Length, testFiles } from './test-files.ts'

// Runs `npm test`, `test:full`, `test:changed` and `test:long`. A step's output is printed only if
// the step fails. The remaining steps still run, so one run shows every failure.

interface Options {
  /** These run first, in their lanes. */
  readonly steps: readonly Step[]
  /** Then these run one at a time, with the long counts. */
  readonly parts: readonly Part[]
  /** What the summary names as left out. */
  readonly omitted: readonly string[]
}

interface RunContext {
  /** A temporary directory for reports. */
  readonly directory: string
  readonly env: NodeJS.ProcessEnv
}

interface CommandResult {
  readonly code: number
  readonly output: string
}

/** A step that hangs is killed after this time, so that the run still prints its summary. */
const STEP_MINUTES_MAX = 25
/** About a fifth of the normal CPU share. A lower share would starve the step on a busy machine. */
const BACKGROUND_NICE = 7
const PARTS = longParts()
const GROUPS = [...new Set(PARTS.map(groupOf))]
const PART_NAMES = [...new Set(PARTS.flatMap((part) => [groupOf(part), part.name]))]

const HELP = `npm test -- [--seeds ${SHORT_SEEDS}]             the short test files
npm test -- SUITE [ARGUMENTS]       the short and the slow files of one suite
npm run test:full -- [--rest]       the short and the slow files
npm run test:changed -- [--since COMMIT] [--no-parts]
                                    the slow files and long parts whose subject has changed
npm run test:long -- [--part NAME,NAME]
  SUITE            one of ${Object.keys(SUITES).join(', ')}
  ARGUMENTS        for vitest, such as a part of a file's path, or for the suite's program
  --seeds N        number of simulated seeds, at least ${SHORT_SEEDS}
  --rest           only the slow files
  --since COMMIT   default: HEAD, which selects by the uncommitted changes
  --no-parts       only the slow files
  --part NAME      default: all of ${GROUPS.join(', ')};
                   some are divided further, as in seeds:1 or simulation:redis
  --packages       only print the Debian packages that the long parts need
  --conda          only print the packages of conda-forge that they need in the PATH`

const FLAGS = {
  full: { type: 'boolean' },
  changed: { type: 'boolean' },
  long: { type: 'boolean' },
  seeds: { type: 'string' },
  rest: { type: 'boolean' },
  since: { type: 'string' },
  'no-parts': { type: 'boolean' },
  part: { type: 'string' },
  packages: { type: 'boolean' },
  conda: { type: 'boolean' },
  help: { type: 'boolean' }
} as const

/** The flags of each script of package.json. */
const SCRIPT_FLAGS: Readonly<Record<string, readonly string[]>> = {
  test: ['seeds'],
  'test:full': ['full', 'seeds', 'rest'],
  'test:changed': ['changed', 'since', 'no-parts', 'packages', 'conda'],
  'test:long': ['long', 'part', 'packages', 'conda']
}

function parseOptions(args: readonly string[]): Options | undefined {
  const flags = parseFlags(args, FLAGS, HELP)
  if (flags.help) return undefined
  const mode = (['long', 'changed', 'full'] as const).find((name) => flags[name])
  const script = mode === undefined ? 'test' : `test:${mode}`
  const foreign = Object.keys(flags).find((name) => !SCRIPT_FLAGS[script]?.includes(name))
  if (foreign !== undefined) throw new UserError(`${script} has no flag --${foreign}\n${HELP}`)
  if (mode === 'long') return { steps: [], parts: parseParts(flags.part), omitted: [] }
  if (mode === 'changed') return changedOptions(flags.since ?? 'HEAD', !flags['no-parts'])
  const seeds = flags.seeds ?? String(SHORT_SEEDS)
  if (!/^\d+$/.test(seeds) || Number(seeds) < SHORT_SEEDS)
    throw new UserError(`--seeds must be an integer of at least ${SHORT_SEEDS}; got ${seeds}`)
  const lengths: Length[] = flags.rest ? ['slow'] : flags.full ? ['short', 'slow'] : ['short']
  const steps = [...furtherSeeds(Number(seeds)), ...fileSteps(lengths)]
  const slow = flags.full ? [] : [describeFiles('slow', 'test:full')]
  return { steps, parts: [], omitted: [...slow, describeFiles('long', 'test:long')] }
}

function parseParts(text: string | undefined): Part[] {
  if (text === undefined) return PARTS
  const names = parseChoices('part', text, PART_NAMES)
  return PARTS.filter((part) => names.includes(part.name) || names.includes(groupOf(part)))
}

function changedOptions(since: string, runsParts: boolean): Options {
  const changes = openCheckout(process.cwd(), since).changesSince()
  if (changes === undefined) throw new UserError(`--since must name a commit; got ${since}`)
  if (changes.length === 0) throw new UserError(`nothing has changed since ${since}; use --since`)
  const { steps, parts } = changedSteps(PARTS, changes)
  if (runsParts || parts.length === 0) return { steps, parts, omitted: [] }
  return { steps, parts: [], omitted: [`the long parts ${namesOf(parts)}`] }
}

const namesOf = (steps: readonly Step[]): string => steps.map(({ name }) => name).join(', ')

const describeFiles = (length: Length, script: string): string =>
  `${testFiles(length).length} ${length} test files; npm run ${script} runs them`

async function main({ steps, parts, omitted }: Options): Promise<number> {
  const startedAt = performance.now()
  const directory = mkdtempSync(join(tmpdir(), 'keymesh-test-'))
  const factsFile = join(directory, 'facts.jsonl')
  writeFileSync(factsFile, '')
  const env = {
    ...process.env,
    [FACTS_FILE]: factsFile,
    // Hundreds of processes load the same modules.
    NODE_COMPILE_CACHE: process.env.NODE_COMPILE_CACHE ?? join(directory, 'compiled'),
    // tsc and esbuild are Go programs. This trades their memory for fewer garbage collections.
    GOGC: '300'
  }
  const context = { directory, env }
  console.log(`running ${namesOf([BUILD, ...steps, ...parts])}`)
  const building = runStep(BUILD, context)
  // The build belongs to the default lane. The others need only the source.
  const lanes = Array.from(
    Map.groupBy(steps, ({ lane }) => lane),
    async ([lane, own]) => {
      if (lane === undefined) await building
      return await runSteps(own, context)
    }
  )
  const results = [
    ...(await Promise.all([building, ...lanes])).flat(),
    ...(await runSteps(parts, { directory, env: { ...env, TEST_LONG: '1' } }))
  ]
  printSlowFiles(steps, directory)
  const facts = sumFacts(factsFile)
  const allFacts = { ...facts, omitted: [...facts.omitted, ...omitted] }
  console.log(formatSummary(results, allFacts, performance.now() - startedAt))
  rmSync(directory, { recursive: true })
  return results.some((suite) => suite.failed > 0) ? 1 : 0
}

/** Leaves out the process tests, whose short files all check promises of the README. */
function printSlowFiles(steps: readonly Step[], directory: string): void {
  const testResults = steps
    .filter(({ suites }) => !suites?.includes('processes'))
    .flatMap((step) => readReport(reportFile(directory, step)).testResults)
  const lines = describeSlowFiles({ testResults }, process.cwd())
  if (lines.length === 0) return
  console.log(`\nshort files that took over a second:\n${lines.join('\n')}`)
}

const reportFile = (directory: string, { name }: Step): string => join(directory, `${name}.json`)

async function runSteps(steps: readonly Step[], context: RunContext): Promise<SuiteResult[]> {
  const results: SuiteResult[] = []
  for (const step of steps) results.push(...(await runStep(step, context)))
  return results
}

async function runStep(step: Step, { directory, env }: RunContext): Promise<SuiteResult[]> {
  const { name, suites, lengths } = step
  const startedAt = performance.now()
  const json = reportFile(directory, step)
  const vitestEnv = { ...env, [STEP_VARIABLE]: name, [LENGTHS_VARIABLE]: lengths?.join() }
  const result = suites
    ? await runCommand(step, [`--outputFile.json=${json}`], vitestEnv)
    : await runCommand(step, [], env)
  const ms = performance.now() - startedAt
  const results = suites
    ? countReport(readReport(json), suites, result.code, process.cwd())
    : [countOutput(step, result, ms)]
  const hasFailed = results.some((suite) => suite.failed > 0)
  if (hasFailed) console.log(result.output)
  console.log(`${name} ${hasFailed ? 'FAILED' : 'ok'} (${formatDuration(ms)})`)
  if (PARTS.some((part) => part === step) && ms > PART_MINUTES * 60_000)
    console.log(`${name} took over ${PART_MINUTES} minutes; if the machine was idle, split it`)
  return results.length === 1 ? results.map((suite) => ({ ...suite, name, ms })) : results
}

function countOutput(step: Step, { code, output }: CommandResult, ms: number): SuiteResult {
  const failed = code === 0 ? 0 : 1
  const result = { name: step.name, passed: 1 - failed, failed, skipped: 0, ms }
  if (!step.printsCounts) return result
  const counts = /(\d+) passed, (\d+) failed\s*$/.exec(output)
  if (counts === null) return { ...result, passed: 0, failed: 1 }
  return { ...result, passed: Number(counts[1]), failed: Math.max(Number(counts[2]), failed) }
}

/** If vitest wrote no report, every suite is empty and therefore fails. */
function readReport(file: string): VitestReport {
  if (!existsSync(file)) return { testResults: [] }
  return JSON.parse(readFileSync(file, 'utf8')) as VitestReport
}

function runCommand(
  step: Step,
  extraArgs: readonly string[],
  env: NodeJS.ProcessEnv
): Promise<CommandResult> {
  const [program = '', ...args] = [...step.command, ...extraArgs]
  // The fourth descriptor takes the lines of report/progress.ts.
  const child = spawn(program, args, { env, stdio: ['ignore', 'pipe', 'pipe', process.stdout.fd] })
  if (step.lane === 'background' && child.pid !== undefined) {
    // A higher number is a lower priority, and only root may raise a priority.
    setPriority(child.pid, Math.max(getPriority(), BACKGROUND_NICE))
  }
  const chunks: Buffer[] = []
  child.stdout?.on('data', (chunk: Buffer) => chunks.push(chunk))
  child.stderr?.on('data', (chunk: Buffer) => chunks.push(chunk))
  const limit = setTimeout(() => {
    chunks.push(Buffer.from(`\nthe step took more than ${STEP_MINUTES_MAX} minutes`))
    if (child.pid !== undefined) killTree(child.pid)
  }, STEP_MINUTES_MAX * 60_000)
  return new Promise((resolve, reject) => {
    child.on('error', reject)
    child.on('close', (code, signal) => {
      clearTimeout(limit)
      const note = signal === null ? '' : `\nterminated by ${signal}\n`
      resolve({ code: code ?? 1, output: Buffer.concat(chunks).toString() + note })
    })
  })
}

/** A surviving descendant would keep the step's output open and slow down the following steps. */
function killTree(pid: number): void {
  const children = spawnSync('pgrep', ['-P', String(pid)], { encoding: 'utf8' }).stdout ?? ''
  try {
    process.kill(pid, 'SIGKILL')
  } catch (error) {
    // The process may have exited together with its parent.
    if ((error as NodeJS.ErrnoException).code !== 'ESRCH') throw error
  }
  for (const child of children.match(/\d+/g) ?? []) killTree(Number(child))
}

/** Runs one suite, with its output on the terminal. */
async function runSuite(name: string, args: readonly string[]): Promise<number> {
  if (!Object.hasOwn(SUITES, name)) {
    console.error(`there is no suite ${name}\n${HELP}`)
    return 2
  }
  const { command, needsBuild } = SUITES[name] as Suite
  const buildCode = needsBuild && !args.includes('--help') ? await runAttached(BUILD.command) : 0
  return buildCode === 0 ? await runAttached([...command, ...args]) : buildCode
}

async function runAttached([program = '', ...args]: readonly string[]): Promise<number> {
  const child = spawn(program, args, { stdio: 'inherit' })
  // The child cleans up before it exits. Ctrl-C reaches it through the terminal.
  process.on('SIGINT', () => {}).on('SIGTERM', () => child.kill('SIGTERM'))
  const [code] = await once(child, 'close')
  return code ?? 1
}

async function runAll(): Promise<number> {
  const options = parseCommandLine(parseOptions, HELP)
  if (options === undefined) return 0
  const isConda = process.argv.includes('--conda')
  if (!isConda && !process.argv.includes('--packages')) return await main(options)
  const packages = options.parts.flatMap(
    (part) => (isConda ? part.condaPackages : part.packages) ?? []
  )
  console.log([...new Set(packages)].join(' '))
  return 0
}

const [first = '-', ...rest] = process.argv.slice(2)
process.exitCode = first.startsWith('-') ? await runAll() : await runSuite(first, rest)
