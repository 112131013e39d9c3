import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import process from 'node:process'
import { pathToFileURL } from 'node:url'
import { buildCommit, resolveCommit } from '../../../bench/compare/build.ts'

/** The commit of the previous release, by its protocol version. Earlier ones are fixtures. */
const RELEASES = { 7: 'd55b8d371' } as const
const ROOT = join(import.meta.dirname, '..', '..', '..')

export type Release = keyof typeof RELEASES

export const LATEST_RELEASE: Release = 7

export interface Build {
  /** The path of `bin/keymesh.js`. */
  readonly program: string
  readonly programUrl: string
  /** Returns the import URL of a file in `dist`. */
  module(file: string): string
}

export const CURRENT_BUILD = buildIn(ROOT)

/** Builds the release of `version` unless it is cached. Undefined if the history lacks it. */
export function releasedBuild(version: Release): Build | undefined {
  const hash = findRelease(version)
  return hash === undefined ? undefined : buildIn(buildCommit(hash))
}

/** Lets `load` import files from the `src` of a release, whose build hides its classes. */
export async function withReleasedSource<T>(
  version: Release,
  load: (module: Build['module']) => Promise<T>
): Promise<T | undefined> {
  const hash = findRelease(version)
  if (hash === undefined) return undefined
  const cwd = mkdtempSync(join(tmpdir(), 'keymesh-source-'))
  try {
    const args = ['archive', hash, 'src', 'package.json']
    const input = execFileSync('git', args, { cwd: ROOT, maxBuffer: 2 ** 28 })
    execFileSync('tar', ['-x'], { cwd, input })
    symlinkSync(join(ROOT, 'node_modules'), join(cwd, 'node_modules'))
    return await load((file) => pathToFileURL(join(cwd, 'src', file)).href)
  } finally {
    rmSync(cwd, { recursive: true })
  }
}

/**
 * If the git history lacks the commit, warns and returns undefined. In CI it throws instead, so
 * that the update tests cannot be skipped unnoticed.
 */
function findRelease(version: Release): string | undefined {
  const hash = resolveCommit(RELEASES[version])
  if (hash !== undefined) return hash
  const advice = `the update tests need commit ${RELEASES[version]}; fetch the full git history`
  if (process.env.CI === 'true') throw new Error(advice)
  console.warn(`left out the tests of version ${version}: ${advice}`)
  return undefined
}

function buildIn(directory: string): Build {
  const program = join(directory, 'bin', 'keymesh.js')
  return {
    program,
    programUrl: pathToFileURL(program).href,
    module: (file) => pathToFileURL(join(directory, 'dist', file)).href
  }
}
