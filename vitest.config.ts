import { defineConfig } from 'vitest/config'
import { scaled } from './test/scale.ts'

/** The suites that contain fast-check properties. */
const WITH_PROPERTIES = ['unit', 'fuzz']

/**
 * One project per kind of test (docs/testing.md). With `isolate`, each file gets its own process,
 * so that its use of memory, disks and native addons cannot affect other files.
 */
const suite = (name: string, include: string[], testTimeout: number, isolate = true) => ({
  test: {
    name,
    include,
    exclude: scaled(['test/processes/*/**/*.long.test.ts'], []),
    testTimeout,
    hookTimeout: testTimeout,
    isolate,
    env: { KEYMESH_WARM_UP: 'off' },
    setupFiles: [
      'test/load-hash.ts',
      ...(WITH_PROPERTIES.includes(name) ? ['test/property-seed.ts'] : [])
    ]
  }
})

/** The files share a process, because loading the modules takes longer than most of the tests. */
const sharedSuite = (name: string, testTimeout: number) =>
  suite(name, [`test/${name}/**/*.test.ts`], testTimeout, false)

const simulation = sharedSuite('simulation', 300_000)
/** Node.js loads src/ itself: simulations take a quarter less CPU than with Vite's transform. */
const SOURCES = /\/src\/(?!(.*\/)?test\/).*\.ts$/

const processes = suite('processes', ['test/processes/**/*.test.ts'], 120_000)
/** Real nodes can be slow on a busy machine. */
const POLL = { timeout: 30_000 }
/** Node.js loads the built package directly, as it does for users. */
const BUILD = /\/dist\/(client|node)\/index\.js$/

export default defineConfig({
  test: {
    pool: 'forks',
    maxWorkers: 2,
    projects: [
      suite('tidy', ['test/tidy.test.ts', 'test/tidy/*.test.ts'], 60_000),
      sharedSuite('unit', 20_000),
      sharedSuite('scenario', 20_000),
      suite('model', ['test/model/**/*.test.ts'], 60_000),
      suite('contract', ['test/contract/**/*.test.ts'], 30_000),
      // KEYMESH_FUZZ multiplies the number of runs.
      suite('fuzz', ['test/fuzz/**/*.test.ts'], 60_000 * Number(process.env.KEYMESH_FUZZ ?? 1)),
      { test: { ...simulation.test, server: { deps: { external: [SOURCES] } } } },
      {
        test: { ...processes.test, expect: { poll: POLL }, server: { deps: { external: [BUILD] } } }
      }
    ]
  }
})
