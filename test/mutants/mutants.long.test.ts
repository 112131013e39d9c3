import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { afterAll, assert, beforeAll, expect, test } from 'vitest'
import { expectSuccess, runScript, VITEST } from '../support/processes/script.ts'
import { MUTANTS } from './all.ts'
import { applyMutant } from './apply.ts'
import type { Mutant } from './mutant.ts'
import type { Failure } from './search.ts'

// Applies each mutant to a copy of the source. A seed or a test file must fail with the mutant, and
// pass without it. `-t 'M13:'` selects one mutant.

const SEEDS_MAX = 500
const TIMEOUT_MS = 20 * 60_000
/** A mutant that uses a name that does not exist fails every test, and proves nothing. */
const UNKNOWN_NAME = /is not (defined|a function|a constructor)/

/** All mutants share one copy, because the compile cache of Node.js knows files by their path. */
let copy: string
/** The test files that have passed without a mutant. */
const passingFiles = new Set<string>()

beforeAll(() => {
  copy = mkdtempSync(join(tmpdir(), 'keymesh-mutant-'))
  for (const part of ['src', 'test', 'cluster', 'package.json', 'vitest.config.ts']) {
    cpSync(part, join(copy, part), { recursive: true })
  }
  // A command that a test starts is the unchanged build. Releases are built from the git history.
  for (const part of ['node_modules', 'bin', 'bench', '.git']) {
    symlinkSync(resolve(part), join(copy, part))
  }
})
afterAll(() => rmSync(copy, { recursive: true }))

for (const mutant of MUTANTS) {
  const { id, description, detectedBy } = mutant
  test(`${id}: ${description}`, { timeout: TIMEOUT_MS }, async ({ signal }) => {
    if (detectedBy === undefined) await detectBySeeds(mutant, signal)
    else await detectByFile(mutant, detectedBy, signal)
  })
}

async function detectBySeeds(mutant: Mutant, signal: AbortSignal): Promise<void> {
  const failure = await withMutant(mutant, signal, () => search(mutant, 1, SEEDS_MAX))
  assert(failure !== null, `${SEEDS_MAX} seeds pass with the mutant`)
  expect(failure.message.split('\n')[0]).not.toMatch(UNKNOWN_NAME)
  expect(await search(mutant, failure.seed, 1), 'the seed without the mutant').toBeNull()
}

async function detectByFile(mutant: Mutant, file: string, signal: AbortSignal): Promise<void> {
  const args = [...VITEST, '--bail=1', file]
  const { stderr } = await withMutant(mutant, signal, () => runScript(args, inCopy()))
  expect(stderr, `${file} must fail with the mutant`).toContain('Failed Tests')
  expect(stderr).not.toMatch(UNKNOWN_NAME)
  if (!passingFiles.has(file)) await expectSuccess(args, inCopy())
  passingFiles.add(file)
}

async function search(mutant: Mutant, from: number, count: number): Promise<Failure | null> {
  const args = ['test/mutants/search.ts', `--from=${from}`, `--seeds=${count}`]
  if (mutant.usesLockWorkload) args.push('--locks')
  const output = await expectSuccess(args, inCopy())
  return JSON.parse(output.trim().split('\n').at(-1) ?? '')
}

/**
 * Applies the mutant during `run`, or until the test times out. The control runs in the same copy,
 * so that a file which the copy lacks cannot pass for a detection.
 */
async function withMutant<T>(mutant: Mutant, signal: AbortSignal, run: () => Promise<T>) {
  using undo = new DisposableStack()
  signal.addEventListener('abort', () => undo.dispose())
  for (const [file, text] of applyMutant(copy, mutant)) {
    const path = join(copy, file)
    undo.adopt(readFileSync(path), (original) => writeFileSync(path, original))
    writeFileSync(path, text)
  }
  return await run()
}

/** The short counts suffice to detect a mutant. */
function inCopy() {
  return { cwd: copy, env: { TEST_LONG: undefined, NODE_COMPILE_CACHE: join(copy, 'compiled') } }
}
