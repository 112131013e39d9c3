import { readdirSync } from 'node:fs'

/** A step without `suites` and `printsCounts` counts as one test, which passes on exit code 0. */
export interface Step {
  readonly name: string
  readonly command: readonly string[]
  /** The vitest projects that the command runs. */
  readonly suites?: readonly string[]
  /** The command's last line is `N passed, N failed`. */
  readonly printsCounts?: true
  /**
   * Lanes run beside each other, and the steps of one lane in order. Only steps that do not depend
   * on real time may leave the default lane. `background` has a low priority, and so runs on the
   * CPU time that waiting tests leave unused.
   */
  readonly lane?: 'simulation' | 'background'
}

/** `npm test` simulates seeds 1 to SHORT_SEEDS, and `npm run test:long` the following ones. */
export const SHORT_SEEDS = 2
const LONG_SEEDS = 198
const MUTANT_SHARDS = 6
/** Each of two parts runs the correct programs for `keymesh/testing` with this many seeds. */
const TEXTBOOK_SEEDS = 250

/** The Debian packages that parts of `npm run test:long` need. */
export const SYSTEM_PACKAGES: Readonly<Record<string, readonly string[]>> = {
  console: ['chromium'],
  files: ['rclone', 'restic'],
  'redis-programs': ['lua5.1', 'python3-celery', 'python3-redis', 'redis-tools', 'ruby-sidekiq']
}

/** A suite that `npm test -- NAME` runs alone. Further arguments go to its command. */
export interface Suite {
  readonly command: readonly string[]
  readonly needsBuild?: true
}

const IN_PROCESS = ['tidy', 'unit', 'scenario', 'model', 'contract', 'fuzz']
const project = (name: string): string[] => ['vitest', 'run', '--project', name]
const program = (path: string): string[] => ['node', '--no-warnings', `test/${path}`]
const ROLLING_UPDATE = program('torture/updates.ts')
const REAL_SIZE = program('real-size/run.ts')

export const SUITES: Readonly<Record<string, Suite>> = {
  ...Object.fromEntries(IN_PROCESS.map((name) => [name, { command: project(name) }])),
  simulation: { command: project('simulation') },
  processes: { command: project('processes'), needsBuild: true },
  'rolling-update': { command: ROLLING_UPDATE, needsBuild: true },
  'real-size': { command: REAL_SIZE, needsBuild: true },
  redis: { command: program('compatibility/redis/suite/run.ts'), needsBuild: true },
  'redis:replies': { command: program('compatibility/redis/comparison/run.ts') },
  s3: { command: program('compatibility/s3/run.ts'), needsBuild: true },
  bullmq: { command: program('compatibility/redis/bullmq/run.ts'), needsBuild: true }
}

/** Runs before all other steps. It leaves the type check to the step `types`. */
export const BUILD: Step = {
  name: 'build',
  command: ['npm', 'run', '--silent', 'build', '--', '--noCheck']
}

/** The steps of `npm test`. Together they must take at most six minutes on two cores. */
export function shortSteps(seedCount: number): Step[] {
  const moreSeeds = seeds(SHORT_SEEDS + 1, seedCount - SHORT_SEEDS, '--workers', '1')
  const background: Step[] = [
    // Parallel checkers repeat each other's work.
    { name: 'types', command: ['npm', 'run', '--silent', 'typecheck', '--', '--singleThreaded'] },
    { name: 'lint', command: ['biome', 'check', '--error-on-warnings'] },
    ...(seedCount > SHORT_SEEDS ? [moreSeeds] : [])
  ]
  return [
    ...background.map((step): Step => ({ ...step, lane: 'background' })),
    // A third of a new worker's CPU time goes into compiling, which each worker would repeat.
    { ...vitest('simulation', ['simulation'], '--maxWorkers=1'), lane: 'simulation' },
    vitest('processes', ['processes']),
    vitest('in-process', IN_PROCESS)
  ]
}

/**
 * The parts of `npm run test:long`, which run with KEYMESH_LONG=1. Each should take at most four
 * minutes on two cores. Every folder of test/processes is a part.
 */
export function longParts(): Step[] {
  const folders = readdirSync(new URL('processes', import.meta.url), { withFileTypes: true })
    .filter((entry) => entry.isDirectory())
    .map(({ name }) => name)
    .sort()
  return [
    vitest('models', ['unit', 'scenario', 'model', 'contract', 'fuzz']),
    vitest('simulation', ['simulation']),
    seeds(SHORT_SEEDS + 1, LONG_SEEDS),
    textbook(1),
    textbook(2),
    ...folders.map((name) => processTests(name)),
    { name: 'rolling-update', command: ROLLING_UPDATE },
    { name: 'real-size', command: REAL_SIZE },
    ...Array.from({ length: MUTANT_SHARDS }, (_, i) => mutants(i + 1))
  ]
}

function vitest(name: string, suites: readonly string[], ...args: readonly string[]): Step {
  const projects = suites.flatMap((suite) => ['--project', suite])
  return { name, suites, command: ['vitest', 'run', ...projects, ...args] }
}

function processTests(folder: string): Step {
  // Each file of `flow-control` loads two cores fully, and limits the latency of other calls.
  const args = folder === 'flow-control' ? ['--maxWorkers=1'] : []
  return vitest(folder, ['processes'], `test/processes/${folder}/`, ...args)
}

function seeds(first: number, count: number, ...args: readonly string[]): Step {
  const range = ['--from', `${first}`, '--seeds', `${count}`]
  const command = ['node', 'test/simulation/run.ts', ...range, ...args]
  return { name: 'seeds', command, printsCounts: true }
}

function textbook(shard: number): Step {
  const file = 'test/simulation/testing/textbook.test.ts'
  const step = vitest(`textbook-${shard}`, ['simulation'], file)
  const first = 1 + (shard - 1) * TEXTBOOK_SEEDS
  const range = [`TEST_FIRST_SEED=${first}`, `TEST_SEEDS=${TEXTBOOK_SEEDS}`]
  return { ...step, command: ['env', ...range, ...step.command] }
}

function mutants(shard: number): Step {
  const args = ['--shard', `${shard}/${MUTANT_SHARDS}`]
  const command = ['npm', 'run', '--silent', 'mutants', '--', ...args]
  return { name: `mutants-${shard}`, command, printsCounts: true }
}
