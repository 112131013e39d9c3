import { join } from 'node:path'
import { defineConfig, type TestUserConfig } from 'vitest/config'
import { countsReporter } from './test/counts-reporter.ts'
import { IS_LONG, scaled } from './test/scale.ts'

// A project is named LENGTH:KIND, as in `short:simulation` (docs/contributing/testing.md).

/** Long files take hours together, so they run only under `test:long` or when they are named. */
const INCLUDES_LONG_FILES = IS_LONG || process.argv.some((word) => word.includes('.long'))

const FILES = {
  short: '!(*.slow|*.long).test.ts',
  slow: '*.slow.test.ts',
  long: '*.long.test.ts'
}
type Length = keyof typeof FILES

/** Each long file of these folders loads two cores fully, or limits the latency of calls. */
const EXCLUSIVE = ['mutants', 'simulation/seeds', 'processes/{flow-control,runtime,torture}']

/**
 * Node.js loads these files itself, which takes much less CPU time than Vite's transform, also when
 * the code runs. Test files and the command are left to Vite.
 */
const UNTRANSFORMED =
  /^(?!.*\/(node_modules|cli|docs)\/|.*\.test\.ts$).*\/(src|test|bench|cluster|dist)\//

// Hundreds of workers and nodes load the same modules.
process.env.NODE_COMPILE_CACHE ??= join(import.meta.dirname, 'node_modules/.cache/compiled')

const filesIn = (folders: readonly string[], length: Length): string[] =>
  folders.map((folder) => `test/${folder}/**/${FILES[length]}`)

const COMMON: TestUserConfig = {
  pool: 'forks',
  // The default on two cores is one worker.
  maxWorkers: 2,
  exclude: filesIn(EXCLUSIVE, 'long'),
  // Files share a process, because loading the modules takes longer than most tests.
  isolate: false,
  // A larger young generation saves collections, and a later TurboFan saves compilations.
  execArgv: ['--max-semi-space-size=64', '--invocation-count-for-turbofan=40000'],
  env: { KEYMESH_WARM_UP: 'off' },
  server: { deps: { external: [UNTRANSFORMED] } },
  setupFiles: ['test/worker-setup.ts']
}

const timeouts = (ms: number) => ({ testTimeout: ms, hookTimeout: ms })

const MODULES: TestUserConfig = {
  ...COMMON,
  // TEST_FUZZ multiplies the number of runs.
  ...timeouts(scaled(60_000, 300_000) * Number(process.env.TEST_FUZZ ?? 1)),
  setupFiles: ['test/worker-setup.ts', 'test/property-seed.ts']
}

const SIMULATION: TestUserConfig = { ...COMMON, ...timeouts(300_000) }

const PROCESSES: TestUserConfig = {
  ...COMMON,
  ...timeouts(120_000),
  // Some long tests measure the memory of their own process.
  isolate: IS_LONG,
  // Real nodes can be slow on a busy machine.
  expect: { poll: { timeout: 30_000 } }
}

function projectsOf(length: Length): TestUserConfig[] {
  const modules = ['!(simulation|processes)']
  return [
    { ...SIMULATION, name: `${length}:simulation`, include: filesIn(['simulation'], length) },
    { ...PROCESSES, name: `${length}:processes`, include: filesIn(['processes'], length) },
    { ...MODULES, name: `${length}:modules`, include: filesIn(modules, length) }
  ]
}

const exclusiveProject: TestUserConfig = {
  ...PROCESSES,
  name: 'long:exclusive',
  include: filesIn(EXCLUSIVE, 'long'),
  exclude: [],
  maxWorkers: 1,
  sequence: { groupOrder: 1 }
}

const projects = [
  ...projectsOf('short'),
  ...projectsOf('slow'),
  ...(INCLUDES_LONG_FILES ? [...projectsOf('long'), exclusiveProject] : [])
]

export default defineConfig({
  test: {
    reporters: ['default', countsReporter],
    projects: projects.map((test) => ({ extends: false, test }))
  }
})
