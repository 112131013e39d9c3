import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { ifAvailable } from '../../../../src/base/platform/process-usage.ts'

test('a system error makes a figure unknown, and any other error is thrown', () => {
  expect(ifAvailable(() => readFileSync(join(import.meta.dirname, 'missing')))).toBeUndefined()
  expect(() => ifAvailable(() => JSON.parse('{'))).toThrow(SyntaxError)
})
