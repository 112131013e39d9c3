import { execFileSync, spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

const ROOT = fileURLToPath(new URL('../..', import.meta.url))
/** Below `node_modules`, so that a cached build resolves the packages of this checkout. */
const CACHE = join(ROOT, 'node_modules', '.cache')
const SHIPPED = ['bin', 'dist', 'package.json']

/** The short hash of a commit, branch or tag; undefined if the history does not have it. */
export function resolveCommit(revision: string): string | undefined {
  const args = ['rev-parse', '--verify', '--short', '--end-of-options', `${revision}^{commit}`]
  const { stdout, status } = spawnSync('git', args, { cwd: ROOT, encoding: 'utf8' })
  return status === 0 ? stdout.trim() : undefined
}

/** Builds the commit with this hash unless it is cached, and returns the package's directory. */
export function buildCommit(hash: string): string {
  // A build may use the packages of this checkout, so it is only valid while they stay the same.
  const packages = createHash('sha256').update(lockedPackages(ROOT).join()).digest('hex')
  const directory = join(CACHE, `keymesh-${hash}-${packages.slice(0, 8)}`)
  if (!existsSync(directory)) build(hash, directory)
  return directory
}

/** Compiles in a temporary directory: tsc emits nothing for sources below `node_modules`. */
function build(hash: string, directory: string): void {
  console.error(`building ${hash}`)
  mkdirSync(CACHE, { recursive: true })
  const cwd = mkdtempSync(join(tmpdir(), 'keymesh-commit-'))
  const partial = mkdtempSync(join(CACHE, 'keymesh-partial-'))
  try {
    const archive = execFileSync('git', ['archive', hash], { cwd: ROOT, maxBuffer: 2 ** 28 })
    execFileSync('tar', ['-x'], { cwd, input: archive })
    const sharesPackages = sharePackages(cwd, partial)
    if (!sharesPackages) execFileSync('npm', ['ci'], { cwd, stdio: ['ignore', 2, 2] })
    const withoutTypeCheck = ['run', '--silent', 'build', '--', '--noCheck']
    execFileSync('npm', withoutTypeCheck, { cwd, stdio: ['ignore', 2, 2] })
    for (const name of sharesPackages ? SHIPPED : [...SHIPPED, 'node_modules']) {
      cpSync(join(cwd, name), join(partial, name), { recursive: true, verbatimSymlinks: true })
    }
    // A concurrent run may have finished first.
    if (!existsSync(directory)) renameSync(partial, directory)
  } finally {
    rmSync(partial, { recursive: true, force: true })
    rmSync(cwd, { recursive: true, force: true })
  }
}

/**
 * Links the packages of this checkout into `cwd`, which is much faster than `npm ci`. Those that
 * this checkout has dropped are installed in `output`. Returns false if the versions differ.
 */
function sharePackages(cwd: string, output: string): boolean {
  const ours = lockedPackages(ROOT)
  const missing = lockedPackages(cwd).filter((one) => !ours.includes(one))
  const scopeOrName = (one: string) => /^node_modules\/(@?[^/@]+)/.exec(one)?.[1]
  const taken = new Set(ours.map(scopeOrName))
  if (missing.some((one) => taken.has(scopeOrName(one)))) return false
  mkdirSync(join(output, 'node_modules'))
  if (missing.length > 0) {
    const specs = missing.map((one) => one.replace(/^.*node_modules\//, ''))
    const flags = ['--prefix', output, '--no-save', '--ignore-scripts', '--prefer-offline']
    execFileSync('npm', ['install', ...flags, ...specs], { cwd, stdio: ['ignore', 2, 2] })
  }
  mkdirSync(join(cwd, 'node_modules'))
  for (const modules of [join(output, 'node_modules'), join(ROOT, 'node_modules')]) {
    for (const name of readdirSync(modules)) {
      const link = join(cwd, 'node_modules', name)
      if (!existsSync(link)) symlinkSync(join(modules, name), link)
    }
  }
  return true
}

const NODE_JS = /^node_modules\/(keymesh-node|node|node-(bin|darwin|linux|win)-.*)$/

/** `PATH@VERSION` of every dependency in the lock file. All builds run on the same Node.js. */
function lockedPackages(directory: string): string[] {
  const { packages } = JSON.parse(readFileSync(join(directory, 'package-lock.json'), 'utf8')) as {
    readonly packages: Readonly<Record<string, { readonly version?: string }>>
  }
  return Object.entries(packages)
    .filter(([path]) => path.startsWith('node_modules/') && !NODE_JS.test(path))
    .map(([path, { version }]) => `${path}@${version}`)
}
