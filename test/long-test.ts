import { type TestFunction, test } from 'vitest'
import { IS_LONG } from './scale.ts'

/**
 * Defines a test that only `npm run test:long` runs. No later test of the file may depend on it.
 * A file that has only long tests is named `*.long.test.ts` instead.
 */
export function longTest(name: string, body: TestFunction, timeoutMs?: number): void {
  if (IS_LONG) test(name, body, timeoutMs)
}
