import * as fc from 'fast-check'
import { expect } from 'vitest'

// TEST_FUZZ=50 multiplies the number of runs by 50 and uses a random seed. TEST_FUZZ_SEED and
// TEST_FUZZ_PATH replay a reported failure.
const { TEST_FUZZ, TEST_FUZZ_PATH } = process.env

/**
 * True when a failure is replayed. Assertions about the distribution of cases then do not apply.
 */
export const isReplay = TEST_FUZZ_PATH !== undefined

function replayCommand<T>({ seed, counterexamplePath }: fc.RunDetails<T>): string {
  const { testPath = '', currentTestName = '' } = expect.getState()
  return [
    `TEST_FUZZ_SEED=${seed} TEST_FUZZ_PATH=${counterexamplePath ?? ''}`,
    `npx vitest run --project fuzz ${testPath.split('/').at(-1)} -t '${currentTestName}'`
  ].join(' ')
}

/** Checks `property` on `runs` cases. The error of a failure includes the command to replay it. */
export async function fuzz<T>(runs: number, property: fc.Property<T>): Promise<void> {
  let replay = ''
  const onAllRunsComplete = (details: fc.RunDetails<T>): void => {
    replay = replayCommand(details)
  }
  const plugins = [
    () => ({ onAllRunsComplete }),
    // Stop before the test times out, so that a failure is reported even if shrinking is slow.
    fc.interruptAfterTimeLimit(40_000 * Number(TEST_FUZZ ?? 1)),
    // A case that hangs must fail, instead of using up that time and passing.
    fc.timeout(20_000)
  ]
  const numRuns = Math.ceil(runs * Number(TEST_FUZZ ?? 1))
  const path = TEST_FUZZ_PATH === undefined ? {} : { path: TEST_FUZZ_PATH }
  await fc.assert(property, { numRuns, plugins, ...path }).catch((error: Error) => {
    throw new Error(`${error.message}\n\nreplay: ${replay}`, { cause: error.cause })
  })
}
