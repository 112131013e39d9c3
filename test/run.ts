import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { getPriority, setPriority, tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseChoices, parseCommandLine, parseFlags, UserError } from '../cluster/arguments.ts'
import { groupOf, longParts, PART_MINUTES } from './long-parts.ts'
import { FACTS_FILE, sumFacts } from './report/facts.ts'
import {
  countReport,
  formatDuration,
  formatSummary,
  type SuiteResult,
  type VitestReport
} from './report/summary.ts'
import { BUILD, SHORT_SEEDS, type Step, SUITES, type Suite, shortSteps } from './steps.ts'

// Runs `npm test` and `npm run test:long`. A step's output is printed only if the step fails. The
// remaining steps still run, so one run shows every failure.

interface Options {
  readonly steps: readonly Step[]
  readonly isLong: boolean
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

const HELP = `npm test -- [--seeds ${SHORT_SEEDS}]
npm test -- SUITE [ARGUMENTS]
npm run test:long -- [--part NAME,NAME] [--packages | --conda]
  SUITE            one of ${Object.keys(SUITES).join(', ')}
  ARGUMENTS        for vitest, such as a part of a file's path, or for the suite's program
  --seeds N        number of simulated seeds, at least ${SHORT_SEEDS}
  --part NAME      default: all of ${GROUPS.join(', ')};
                   some are divided further, as in seeds:1 or simulation:redis
  --packages       only print the Debian packages that these parts need
  --conda          only print the packages of conda-forge that they need in the PATH`

const FLAGS = {
  seeds: { type: 'string', default: String(SHORT_SEEDS) },
  long: { type: 'boolean', default: false },
  part: { type: 'string' },
  packages: { type: 'boolean', default: false },
  conda: { type: 'boolean', default: false },
  help: { type: 'boolean', default: false }
} as const

function parseOptions(args: readonly string[]): Options | undefined {
  const { seeds, long, part, help } = parseFlags(args, FLAGS, HELP)
  if (help) return undefined
  if (part !== undefined) {
    const names = parseChoices('part', part, PART_NAMES)
    const steps = PARTS.filter((one) => names.includes(one.name) || names.includes(groupOf(one)))
    return { steps, isLong: true }
  }
  if (!/^\d+$/.test(seeds) || Number(seeds) < SHORT_SEEDS)
    throw new UserError(`--seeds must be an integer of at least ${SHORT_SEEDS}; got ${seeds}`)
  return { steps: long ? PARTS : shortSteps(Number(seeds)), isLong: long }
}

async function main({ steps, isLong }: Options): Promise<number> {
  const startedAt = performance.now()
  const directory = mkdtempSync(join(tmpdir(), 'keymesh-test-'))
  const factsFile = join(directory, 'facts.jsonl')
  writeFileSync(factsFile, '')
  const env = {
    ...process.env,
    ...(isLong ? { KEYMESH_LONG: '1' } : {}),
    [FACTS_FILE]: factsFile,
    // Hundreds of processes load the same modules.
    NODE_COMPILE_CACHE: process.env.NODE_COMPILE_CACHE ?? join(directory, 'compiled'),
    // tsc and esbuild are Go programs. This trades their memory for fewer garbage collections.
    GOGC: '300'
  }
  const context = { directory, env }
  console.log(`running ${steps.map(({ name }) => name).join(', ')}`)
  const build = await runStep(BUILD, context)
  const byLane = Map.groupBy(steps, ({ lane }) => lane)
  const lanes = await Promise.all([...byLane.values()].map((lane) => runSteps(lane, context)))
  const results = [...build, ...lanes.flat()]
  const facts = sumFacts(factsFile)
  const omitted = isLong ? facts.omitted : [...facts.omitted, describeLongFiles()]
  console.log(formatSummary(results, { ...facts, omitted }, performance.now() - startedAt))
  rmSync(directory, { recursive: true })
  return results.some((suite) => suite.failed > 0) ? 1 : 0
}

function describeLongFiles(): string {
  const files = readdirSync(import.meta.dirname, { recursive: true, encoding: 'utf8' })
  const count = (suffix: string): number => files.filter((file) => file.endsWith(suffix)).length
  return `${count('.long.test.ts')} of ${count('.test.ts')} test files; npm run test:long runs them`
}

async function runSteps(steps: readonly Step[], context: RunContext): Promise<SuiteResult[]> {
  const results: SuiteResult[] = []
  for (const step of steps) results.push(...(await runStep(step, context)))
  return results
}

async function runStep(step: Step, { directory, env }: RunContext): Promise<SuiteResult[]> {
  const { name, suites } = step
  const startedAt = performance.now()
  const json = join(directory, `${name}.json`)
  const reporters = ['--reporter=dot', '--reporter=json', `--outputFile.json=${json}`]
  const result = await runCommand(step, suites ? reporters : [], env)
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
  const child = spawn(program, args, { env, stdio: ['ignore', 'pipe', 'pipe'] })
  if (step.lane === 'background' && child.pid !== undefined) {
    // A higher number is a lower priority, and only root may raise a priority.
    setPriority(child.pid, Math.max(getPriority(), BACKGROUND_NICE))
  }
  const chunks: Buffer[] = []
  child.stdout.on('data', (chunk: Buffer) => chunks.push(chunk))
  child.stderr.on('data', (chunk: Buffer) => chunks.push(chunk))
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
  const parts = PARTS.filter((part) => options.steps.includes(part))
  console.log(
    parts.flatMap((part) => (isConda ? part.condaPackages : part.packages) ?? []).join(' ')
  )
  return 0
}

const [first = '-', ...rest] = process.argv.slice(2)
process.exitCode = first.startsWith('-') ? await runAll() : await runSuite(first, rest)
