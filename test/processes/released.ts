import { join } from 'node:path'
import process from 'node:process'
import { pathToFileURL } from 'node:url'
import { buildCommit, resolveCommit } from '../../bench/compare/build.ts'
import { reportOmitted } from '../report/facts.ts'

/** The released commit of each protocol version. */
const RELEASES = { 1: 'e760921', 2: 'd96e6599' } as const

export interface ReleasedBuild {
  /** The path of `bin/keymesh.js`. */
  readonly program: string
  /** Returns the import URL of a file in `dist`. */
  module(file: string): string
}

/**
 * Builds the release of `version` unless it is cached. If the git history lacks that commit, warns
 * and returns undefined; in CI it throws instead, so that the update tests cannot be skipped
 * unnoticed.
 */
export function releasedBuild(version: keyof typeof RELEASES): ReleasedBuild | undefined {
  const commit = RELEASES[version]
  const hash = resolveCommit(commit)
  if (hash === undefined) {
    const advice = `the update tests need commit ${commit}; fetch the full git history`
    if (process.env.CI === 'true') throw new Error(advice)
    reportOmitted(`the tests of version ${version}: ${advice}`)
    return undefined
  }
  const directory = buildCommit(hash)
  return {
    program: join(directory, 'bin', 'keymesh.js'),
    module: (file) => pathToFileURL(join(directory, 'dist', file)).href
  }
}
