import { join } from 'node:path'
import process from 'node:process'
import { pathToFileURL } from 'node:url'
import { buildCommit, resolveCommit } from '../../bench/compare/build.ts'

const RELEASED = 'e760921'
const HISTORY_ADVICE = `the update tests need commit ${RELEASED}; fetch the full git history`

export interface ReleasedBuild {
  /** The path of `bin/keymesh.js`. */
  readonly program: string
  /** Returns the import URL of a file in `dist`. */
  module(file: string): string
}

/**
 * Builds the released commit unless it is cached. If the git history lacks that commit, warns and
 * returns undefined; in CI it throws instead, so that the update tests cannot be skipped unnoticed.
 */
export function releasedBuild(): ReleasedBuild | undefined {
  const hash = resolveCommit(RELEASED)
  if (hash === undefined) {
    if (process.env.CI === 'true') throw new Error(HISTORY_ADVICE)
    console.warn(HISTORY_ADVICE)
    return undefined
  }
  const directory = buildCommit(hash)
  return {
    program: join(directory, 'bin', 'keymesh.js'),
    module: (file) => pathToFileURL(join(directory, 'dist', file)).href
  }
}
