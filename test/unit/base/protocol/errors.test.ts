import { expect, test } from 'vitest'
import {
  errorOf,
  failure,
  KeyMeshError,
  UnknownOutcomeError
} from '../../../../src/base/protocol/errors.ts'

test('an error has a stack trace, and leaves the limit of traces as it was', () => {
  const before = Error.stackTraceLimit
  const refused = errorOf(failure('overloaded', 'full'))
  expect(refused).toBeInstanceOf(KeyMeshError)
  expect(refused).toMatchObject({ code: 'overloaded', retryable: true, message: 'full' })
  expect(refused.stack).toContain('errors.test.ts')
  expect(Error.stackTraceLimit).toBe(before)
  expect(errorOf(failure('unavailable', 'nobody')).stack).toContain('errors.test.ts')
  const unknown = errorOf(failure('unknown_outcome', 'no answer', 'unknown'))
  expect(unknown).toBeInstanceOf(UnknownOutcomeError)
  expect(unknown.stack).toContain('errors.test.ts')
})
