/** The tags that Redis gives to tests of its internals, with the reason for leaving them out. */
export const EXCLUDED_TAGS: Readonly<Record<string, string>> = {
  'needs:debug': 'uses the DEBUG command',
  'needs:pfdebug': 'uses PFDEBUG or PFSELFTEST',
  'needs:repl': "reads Redis's replication stream",
  'needs:save': 'uses RDB or AOF files',
  'needs:config-maxmemory': 'sets maxmemory'
}

/**
 * These tests count as failed but do not run, because they would leave keys watched for the next.
 */
export const SKIPPED_TESTS = {
  pattern: '/^SWAPDB is able to touch',
  reason: 'SWAPDB is not supported'
}

export interface UnitResult {
  readonly passed: number
  /** The name and the first line of the message of each failed test. */
  readonly failed: readonly string[]
  /** The suite reports a whole block of tests as one item without a name. */
  readonly leftOut: readonly { readonly name: string; readonly reason: string }[]
  /** False if an error outside of a test kept later tests from running. */
  readonly isComplete: boolean
}

export function parseOutput(output: string): UnitResult {
  const errors = [...output.matchAll(/^\[(?:err|exception|TIMEOUT)\]: (.*)(?=\n(.*))/gim)]
  const ignored = [
    ...output.matchAll(/^\[ignore\]: (?:(.*?): )??(?:Tag: (\S+) denied|([^:\n]*))$/gm)
  ]
  const isInTest = ([, name = '']: RegExpExecArray): boolean => / in tests\/\S+\.tcl$/.test(name)
  return {
    passed: output.match(/^\[ok\]: /gm)?.length ?? 0,
    failed: [
      ...errors.map(([, name, message]) => `${name?.replace(/ in tests\/.*/, '')}: ${message}`),
      ...Array.from(
        output.matchAll(/^\[skip\]: (.*)/gm),
        ([, name]) => `${name}: ${SKIPPED_TESTS.reason}`
      )
    ],
    leftOut: ignored.map(([, name = 'a block of tests', tag = '', reason]) => ({
      name,
      reason: reason ?? EXCLUDED_TAGS[tag] ?? tag
    })),
    isComplete: /^\[\d+\/\d+ done\]/m.test(output) && errors.every(isInTest)
  }
}

export function combine(results: readonly UnitResult[]): UnitResult {
  return {
    passed: results.reduce((sum, { passed }) => sum + passed, 0),
    failed: results.flatMap(({ failed }) => failed),
    leftOut: results.flatMap(({ leftOut }) => leftOut),
    isComplete: results.every(({ isComplete }) => isComplete)
  }
}

export function percentPassed({ passed, failed }: UnitResult): number {
  return (100 * passed) / Math.max(passed + failed.length, 1)
}

export function formatResult(name: string, result: UnitResult): string {
  const { passed, failed, leftOut, isComplete } = result
  const counts = `${passed} passed, ${failed.length} failed, ${leftOut.length} left out`
  const note = isComplete ? '' : ', ENDED EARLY'
  return `${name}: ${counts} (${percentPassed(result).toFixed(1)} %)${note}`
}
