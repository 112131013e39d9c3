import { defineConfig } from 'vitest/config'
import { ProgressReporter, STEP_VARIABLE } from './test/report/progress.ts'
import { IS_LONG, scaled } from './test/scale.ts'
import { LENGTHS_VARIABLE, type Length, suiteOf, testFiles } from './test/test-files.ts'

/** Removes a variable that test/run.ts has set, so that the programs of a test do not inherit it. */
function takeVariable(name: string): string | undefined {
  const value = process.env[name]
  delete process.env[name]
  return value
}

/** The suites that contain fast-check properties. */
const WITH_PROPERTIES = ['unit', 'fuzz']

/**
 * Node.js loads these files itself, which takes much less CPU time than Vite's transform, also when
 * the code runs. Test files and the command are left to Vite.
 */
const UNTRANSFORMED =
  /^(?!.*\/(node_modules|cli|docs)\/|.*\.test\.ts$).*\/(src|test|bench|cluster|dist)\//

/** A long file also runs, with the short counts, if the command names it. Mutants rely on that. */
const INCLUDES_LONG_FILES = IS_LONG || process.argv.some((word) => word.includes('.long'))

const LENGTHS =
  takeVariable(LENGTHS_VARIABLE) ?? (INCLUDES_LONG_FILES ? 'short,slow,long' : 'short,slow')
const FILES = Map.groupBy(testFiles(...(LENGTHS.split(',') as Length[])), suiteOf)
const STEP = takeVariable(STEP_VARIABLE)

/** One project per kind of test (docs/contributing/testing.md). */
const suite = (name: string, testTimeout: number) => ({
  test: {
    name,
    include: FILES.get(name) ?? [],
    testTimeout,
    hookTimeout: testTimeout,
    // Files share a process, because loading the modules takes longer than most tests. Long process
    // tests do not, since some measure their own memory.
    isolate: IS_LONG && name === 'processes',
    // A larger young generation saves collections, and a later TurboFan saves compilations.
    execArgv: ['--max-semi-space-size=64', '--invocation-count-for-turbofan=40000'],
    env: { KEYMESH_WARM_UP: 'off' },
    server: { deps: { external: [UNTRANSFORMED] } },
    setupFiles: [
      'test/load-hash.ts',
      'test/worker-setup.ts',
      ...(WITH_PROPERTIES.includes(name) ? ['test/property-seed.ts'] : [])
    ]
  }
})

/** Real nodes can be slow on a busy machine. */
const POLL = { timeout: 30_000 }

export default defineConfig({
  test: {
    pool: 'forks',
    maxWorkers: 2,
    ...(STEP === undefined ? {} : { reporters: ['dot', 'json', new ProgressReporter(STEP)] }),
    projects: [
      suite('tidy', 60_000),
      suite('ci', 20_000),
      suite('unit', scaled(20_000, 120_000)),
      suite('scenario', 20_000),
      suite('model', scaled(60_000, 300_000)),
      suite('contract', 30_000),
      // TEST_FUZZ multiplies the number of runs.
      suite('fuzz', 60_000 * Number(process.env.TEST_FUZZ ?? 1)),
      suite('simulation', 300_000),
      { test: { ...suite('processes', 120_000).test, expect: { poll: POLL } } }
    ]
  }
})
