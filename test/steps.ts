import { type Length, suiteOf, testFiles } from './test-files.ts'

/** A step without `suites` and `printsCounts` counts as one test, which passes on exit code 0. */
export interface Step {
  readonly name: string
  readonly command: readonly string[]
  /** The vitest projects that the command runs. */
  readonly suites?: readonly string[]
  /** The lengths of the files that it runs. Default: all. */
  readonly lengths?: readonly Length[]
  /** Parts of the paths of those files. Default: all files of the suites. */
  readonly filters?: readonly string[]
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

/** A suite that `npm test -- NAME` runs alone. Further arguments go to its command. */
export interface Suite {
  readonly command: readonly string[]
  readonly needsBuild?: true
}

const IN_PROCESS = ['tidy', 'ci', 'unit', 'scenario', 'model', 'contract', 'fuzz']
const project = (name: string): string[] => ['vitest', 'run', '--project', name]
const program = (path: string): string[] => ['node', '--no-warnings', `test/${path}`]
export const ROLLING_UPDATE = program('torture/updates.ts')
export const REGROUPING = program('torture/regrouping/run.ts')
export const TENANTS = program('torture/regrouping/run-tenants.ts')
export const REAL_SIZE = program('real-size/run.ts')

export const SUITES: Readonly<Record<string, Suite>> = {
  ...Object.fromEntries(IN_PROCESS.map((name) => [name, { command: project(name) }])),
  simulation: { command: project('simulation') },
  processes: { command: project('processes'), needsBuild: true },
  'rolling-update': { command: ROLLING_UPDATE, needsBuild: true },
  regrouping: { command: REGROUPING, needsBuild: true },
  tenants: { command: TENANTS, needsBuild: true },
  'real-size': { command: REAL_SIZE, needsBuild: true },
  redis: { command: program('compatibility/redis/suite/run.ts'), needsBuild: true },
  'redis:replies': { command: program('compatibility/redis/comparison/run.ts') },
  s3: { command: program('compatibility/s3/run.ts'), needsBuild: true },
  bullmq: { command: program('compatibility/redis/bullmq/run.ts'), needsBuild: true }
}

/** Runs before all other steps. It leaves the type check to `npm run typecheck`. */
export const BUILD: Step = {
  name: 'build',
  command: ['npm', 'run', '--silent', 'build', '--', '--noCheck']
}

/**
 * The steps that run the files with one of `lengths`, or only those that `isChosen` accepts. The
 * short files take about two minutes on two cores.
 */
export function fileSteps(
  lengths: readonly Length[],
  isChosen?: (file: string) => boolean
): Step[] {
  const files = testFiles(...lengths).filter(isChosen ?? (() => true))
  const step = (name: string, all: readonly string[], ...args: readonly string[]): Step[] => {
    const own = files.filter((file) => all.includes(suiteOf(file)))
    const suites = all.filter((suite) => own.some((file) => suiteOf(file) === suite))
    if (suites.length === 0) return []
    return [{ ...vitest(name, suites, ...args, ...(isChosen ? own : [])), lengths }]
  }
  // A third of a new worker's CPU time goes into compiling, which each worker would repeat.
  const simulation = step('simulation', ['simulation'], '--maxWorkers=1')
  return [
    ...simulation.map((one) => ({ ...one, lane: 'simulation' as const })),
    ...step('processes', ['processes']),
    ...step('in-process', IN_PROCESS)
  ]
}

/** Simulates the seeds after the first SHORT_SEEDS, up to `seedCount`. */
export function furtherSeeds(seedCount: number): Step[] {
  const step = seeds(SHORT_SEEDS + 1, seedCount - SHORT_SEEDS, '--workers', '1')
  return seedCount > SHORT_SEEDS ? [{ ...step, lane: 'background' }] : []
}

export function vitest(name: string, suites: readonly string[], ...args: readonly string[]): Step {
  const projects = suites.flatMap((suite) => ['--project', suite])
  const filters = args.filter((word) => !word.startsWith('-'))
  const command = ['vitest', 'run', ...projects, ...args]
  return { name, suites, command, ...(filters.length > 0 && { filters }) }
}

/** Whether `step` selects the test file `file`, whatever its length. */
export function selects({ suites = [], filters }: Step, file: string): boolean {
  return suites.includes(suiteOf(file)) && (filters?.some((part) => file.includes(part)) ?? true)
}

export function seeds(first: number, count: number, ...args: readonly string[]): Step {
  const range = ['--from', `${first}`, '--seeds', `${count}`]
  const command = ['node', 'test/simulation/run.ts', ...range, ...args]
  return { name: 'seeds', command, printsCounts: true }
}
