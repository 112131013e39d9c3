import { readdirSync } from 'node:fs'

/**
 * The name of a test file says which command runs it:
 *
 * - `*.test.ts` is short: it takes at most a second, or checks a promise of the README. `npm test`
 *   runs these.
 * - `*.slow.test.ts` takes longer. `npm run test:full` adds these.
 * - `*.long.test.ts` runs only in the parts of `npm run test:long`.
 */
export type Length = 'short' | 'slow' | 'long'

/** Names the lengths that vitest runs, separated by commas. */
export const LENGTHS_VARIABLE = 'TEST_LENGTHS'

export function lengthOf(file: string): Length {
  if (file.endsWith('.long.test.ts')) return 'long'
  return file.endsWith('.slow.test.ts') ? 'slow' : 'short'
}

/** `test/unit/core/raft/log.test.ts` belongs to the suite `unit`. */
export const suiteOf = (file: string): string => file.split('/')[1] ?? file

/** The test files with one of `lengths`, relative to the root of the repository. */
export function testFiles(...lengths: readonly Length[]): string[] {
  return readdirSync(import.meta.dirname, { recursive: true, encoding: 'utf8' })
    .map((file) => `test/${file.replaceAll('\\', '/')}`)
    .filter((file) => file.endsWith('.test.ts') && lengths.includes(lengthOf(file)))
    .sort()
}
