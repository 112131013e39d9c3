import { expect, test } from 'vitest'
import {
  errorOf,
  failure,
  KeyMeshError,
  UnknownOutcomeError
} from '../../../../src/base/protocol/errors.ts'

test('only overloaded errors omit the stack trace', () => {
  const before = Error.stackTraceLimit
  const refused = errorOf(failure('overloaded', 'full'))
  expect(refused).toBeInstanceOf(KeyMeshError)
  expect(refused).toMatchObject({ code: 'overloaded', retryable: true, message: 'full' })
  expect(refused.stack).toBe('KeyMeshError: full')
  expect(Error.stackTraceLimit).toBe(before)
  expect(errorOf(failure('unavailable', 'nobody')).stack).toContain('errors.test.ts')
  const unknown = errorOf(failure('unknown_outcome', 'no answer', 'unknown'))
  expect(unknown).toBeInstanceOf(UnknownOutcomeError)
  expect(unknown.stack).toContain('errors.test.ts')
})
