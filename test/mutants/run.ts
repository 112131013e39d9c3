import { spawnSync } from 'node:child_process'
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { MUTANTS } from './all.ts'
import { applyMutant } from './apply.ts'
import type { Mutant } from './mutant.ts'

// `npm run mutants [-- --only M3,M10 --shard 1/3 --seeds 500 --from 1 --seconds 600]` applies each
// mutant to a copy of the source and simulates seeds until one fails. The mutant counts as caught
// if the same seed passes without it.

/** The output of search.ts. */
interface SearchResult {
  readonly seedCount: number
  readonly failure?: { readonly seed: number; readonly message: string }
}

interface Verdict {
  readonly isCaught: boolean
  readonly line: string
}

/**
 * A search is killed when it has run this much longer than its CPU time, which allows for a busy
 * machine. Its mutant does not count as caught.
 */
const GRACE_SECONDS = 600
/** A mutant that uses a name that does not exist fails every seed, and proves nothing. */
const UNKNOWN_NAME = /is not (defined|a function|a constructor)/

const { values } = parseArgs({
  options: {
    only: { type: 'string' },
    shard: { type: 'string', default: '1/1' },
    from: { type: 'string', default: '1' },
    seeds: { type: 'string', default: '500' },
    seconds: { type: 'string', default: '600' }
  }
})

function selectMutants(): Mutant[] {
  const ids = values.only?.split(',')
  const unknown = (ids ?? []).filter((id) => !MUTANTS.some((mutant) => mutant.id === id))
  if (unknown.length > 0) throw new Error(`unknown mutants: ${unknown.join(', ')}`)
  const [shard = 0, shards = 0] = values.shard.split('/').map(Number)
  if (!(shard >= 1 && shard <= shards)) {
    throw new Error(`--shard must be K/N with K from 1 to N, not ${values.shard}`)
  }
  return MUTANTS.filter(({ id }, i) => (ids?.includes(id) ?? true) && i % shards === shard - 1)
}

/**
 * Applies the mutant during `run`. The control runs in the same copy, so that a file which the copy
 * lacks cannot pass for a detection.
 */
function withMutant<T>(copy: string, mutant: Mutant, run: () => T): T {
  const mutated = [...applyMutant(copy, mutant)]
  const originals = mutated.map(([file]) => [file, readFileSync(join(copy, file))] as const)
  for (const [file, text] of mutated) writeFileSync(join(copy, file), text)
  try {
    return run()
  } finally {
    for (const [file, bytes] of originals) writeFileSync(join(copy, file), bytes)
  }
}

function testBySeeds(copy: string, mutant: Mutant): Verdict {
  const result = withMutant(copy, mutant, () => search(copy, mutant, values.from, values.seeds))
  if (result === undefined) return { isCaught: false, line: `HANGS: ${mutant.description}` }
  if (result.failure === undefined) {
    return {
      isCaught: false,
      line: `NOT CAUGHT by ${result.seedCount} seeds: ${mutant.description}`
    }
  }
  const { seed } = result.failure
  const [violation = ''] = result.failure.message.split('\n')
  if (UNKNOWN_NAME.test(violation)) return { isCaught: false, line: `OUTDATED: ${violation}` }
  const control = search(copy, mutant, String(seed), '1')
  if (control === undefined || control.failure !== undefined) {
    return { isCaught: false, line: `seed ${seed} also fails without the mutant: ${violation}` }
  }
  return { isCaught: true, line: `caught by seed ${seed}: ${violation}` }
}

/** The test files that have passed without a mutant. */
const passingFiles = new Set<string>()

function testByFile(copy: string, mutant: Mutant, file: string): Verdict {
  const args = ['node_modules/vitest/vitest.mjs', 'run', '--bail=1', file]
  const run = () => spawnSync(process.execPath, args, { cwd: copy, encoding: 'utf8' })
  const { status, stderr } = withMutant(copy, mutant, run)
  if (status === 0) return { isCaught: false, line: `NOT CAUGHT by ${file}` }
  if (!stderr.includes('Failed Tests') || UNKNOWN_NAME.test(stderr)) {
    return { isCaught: false, line: `OUTDATED: ${stderr}` }
  }
  const isCaught = passingFiles.has(file) || run().status === 0
  if (isCaught) passingFiles.add(file)
  return {
    isCaught,
    line: isCaught ? `caught by ${file}` : `${file} also fails without the mutant`
  }
}

/** All mutants share one copy, because the compile cache of Node.js knows files by their path. */
function copySource(root: string): string {
  const copy = mkdtempSync(join(tmpdir(), 'keymesh-mutant-'))
  for (const part of ['src', 'test', 'cluster', 'package.json', 'vitest.config.ts']) {
    cpSync(join(root, part), join(copy, part), { recursive: true })
  }
  // A command that a test starts is the unchanged build. Releases are built from the git history.
  for (const part of ['node_modules', 'bin', 'bench', '.git'])
    symlinkSync(join(root, part), join(copy, part))
  return copy
}

/** Returns undefined if the search had to be killed. */
function search(
  root: string,
  mutant: Mutant,
  from: string,
  seeds: string
): SearchResult | undefined {
  const args = ['--from', from, '--seeds', seeds, '--seconds', values.seconds]
  if (mutant.usesLockWorkload) args.push('--locks')
  const child = spawnSync(process.execPath, ['--no-warnings', 'test/mutants/search.ts', ...args], {
    cwd: root,
    encoding: 'utf8',
    maxBuffer: Number.POSITIVE_INFINITY,
    stdio: ['ignore', 'pipe', 'inherit'],
    timeout: (Number(values.seconds) + GRACE_SECONDS) * 1_000,
    killSignal: 'SIGKILL'
  })
  if (child.signal !== null) return undefined
  if (child.status !== 0) {
    throw child.error ?? new Error(`the search for ${mutant.id} exited with ${child.status}`)
  }
  return JSON.parse(child.stdout.trim().split('\n').at(-1) ?? '') as SearchResult
}

const mutants = selectMutants()
const copy = copySource(process.cwd())
process.on('exit', () => rmSync(copy, { recursive: true }))
process.env.NODE_COMPILE_CACHE ??= join(copy, 'compiled')
let failed = 0
for (const mutant of mutants) {
  const { detectedBy: file } = mutant
  const { isCaught, line } =
    file === undefined ? testBySeeds(copy, mutant) : testByFile(copy, mutant, file)
  if (!isCaught) failed++
  console.log(`${mutant.id.padEnd(5)} ${line}`)
}
console.log(`${mutants.length - failed} passed, ${failed} failed`)
process.exitCode = failed === 0 ? 0 : 1
