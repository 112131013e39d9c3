import fc from 'fast-check'
import { expect } from 'vitest'

// TEST_FUZZ=50 multiplies the number of runs by 50 and uses a random seed. TEST_FUZZ_SEED and
// TEST_FUZZ_PATH replay a reported failure.
const { TEST_FUZZ, TEST_FUZZ_PATH } = process.env

/**
 * True when a failure is replayed. Assertions about the distribution of cases then do not apply.
 */
export const isReplay = TEST_FUZZ_PATH !== undefined

function parameters(runs: number): fc.Parameters<unknown> {
  return {
    numRuns: Math.ceil(runs * Number(TEST_FUZZ ?? 1)),
    ...(TEST_FUZZ_PATH === undefined ? {} : { path: TEST_FUZZ_PATH }),
    // A case that hangs must fail, instead of using up the time limit below and passing.
    timeout: 20_000,
    // Stop before the test times out, so that a failure is reported even if shrinking is slow.
    interruptAfterTimeLimit: 40_000 * Number(TEST_FUZZ ?? 1),
    markInterruptAsFailure: false
  }
}

/** Checks `property` on `runs` cases. The error of a failure includes the command to replay it. */
export async function fuzz<T>(runs: number, property: fc.IRawProperty<T>): Promise<void> {
  const details = await fc.check(property, parameters(runs) as fc.Parameters<T>)
  if (!details.failed) return
  const { testPath = '', currentTestName = '' } = expect.getState()
  const replay = [
    `TEST_FUZZ_SEED=${details.seed} TEST_FUZZ_PATH=${details.counterexamplePath ?? ''}`,
    `npx vitest run --project fuzz ${testPath.split('/').at(-1)} -t '${currentTestName}'`
  ].join(' ')
  const message = (await fc.asyncDefaultReportMessage(details)) ?? ''
  throw new Error(`${message}\n\nreplay: ${replay}`, { cause: details.errorInstance })
}
