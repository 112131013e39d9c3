import { execFileSync, spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync
} from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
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
  // `npm ci` fails if its prefix has a link.
  const partial = realpathSync(mkdtempSync(join(CACHE, 'keymesh-partial-')))
  try {
    const archive = execFileSync('git', ['archive', hash], { cwd: ROOT, maxBuffer: 2 ** 28 })
    execFileSync('tar', ['-x'], { cwd, input: archive })
    providePackages(cwd, partial)
    const withoutTypeCheck = ['run', '--silent', 'build', '--', '--noCheck']
    execFileSync('npm', withoutTypeCheck, { cwd, stdio: ['ignore', 2, 2] })
    for (const name of SHIPPED) {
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
 * Gives `cwd` the packages of its lock file. Those that this checkout has too are linked, which is
 * much faster than `npm ci`. The others are installed in `output`.
 */
function providePackages(cwd: string, output: string): void {
  const dependencies = differingDependencies(cwd)
  mkdirSync(join(output, 'node_modules'))
  if (Object.keys(dependencies).length > 0) {
    writeFileSync(join(output, 'package.json'), JSON.stringify({ dependencies }))
    cpSync(join(cwd, 'package-lock.json'), join(output, 'package-lock.json'))
    const args = ['ci', '--prefix', output, '--ignore-scripts', '--prefer-offline', '--no-audit']
    execFileSync('npm', args, { cwd: output, stdio: ['ignore', 2, 2] })
  }
  for (const modules of [join(ROOT, 'node_modules'), join(output, 'node_modules')]) {
    const names = readdirSync(modules).flatMap((name) =>
      name.startsWith('@') ? readdirSync(join(modules, name)).map((one) => join(name, one)) : name
    )
    for (const name of names) {
      const link = join(cwd, 'node_modules', name)
      // The commands of the build tools are this checkout's.
      if (name.startsWith('.') && existsSync(link)) continue
      mkdirSync(dirname(link), { recursive: true })
      rmSync(link, { force: true })
      symlinkSync(join(modules, name), link)
    }
  }
}

/** The direct dependencies in `cwd` that need a package in a version which this checkout lacks. */
function differingDependencies(cwd: string): Record<string, string> {
  const [ours, theirs] = [lockOf(ROOT), lockOf(cwd)]
  const packages = Object.entries(theirs).filter(([path]) => isShared(path))
  const nameOf = (path: string): string => path.replace(/^.*node_modules\//, '')
  const differing = new Set<string>()
  for (let before = -1; differing.size > before;) {
    before = differing.size
    for (const [path, { version, dependencies = {} }] of packages) {
      const needsOne = Object.keys(dependencies).some((name) => differing.has(name))
      if (needsOne || version !== ours[path]?.version) differing.add(nameOf(path))
    }
  }
  const direct = { ...theirs['']?.dependencies, ...theirs['']?.devDependencies }
  return Object.fromEntries(Object.entries(direct).filter(([name]) => differing.has(name)))
}

const NODE_JS = /^node_modules\/(keymesh-node|node|node-(bin|darwin|linux|win)-.*)$/

/** All builds run on the same Node.js. */
const isShared = (path: string): boolean => path.startsWith('node_modules/') && !NODE_JS.test(path)

interface LockedPackage {
  readonly version?: string
  readonly dependencies?: Readonly<Record<string, string>>
  readonly devDependencies?: Readonly<Record<string, string>>
}

/** The packages of the lock file by their paths. The path of the project itself is empty. */
function lockOf(directory: string): Readonly<Record<string, LockedPackage>> {
  return JSON.parse(readFileSync(join(directory, 'package-lock.json'), 'utf8')).packages
}

/** `PATH@VERSION` of every dependency in the lock file. */
function lockedPackages(directory: string): string[] {
  return Object.entries(lockOf(directory))
    .filter(([path]) => isShared(path))
    .map(([path, { version }]) => `${path}@${version}`)
}
