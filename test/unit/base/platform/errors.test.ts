import { runInNewContext } from 'node:vm'
import { expect, test } from 'vitest'
import { errorCode, errorMessage, isError } from '../../../../src/base/platform/errors.ts'
import { listenFailureOf } from '../../../../src/base/transport/errors.ts'

test('an error of another realm keeps its code and message', () => {
  const error = runInNewContext('Object.assign(new Error("taken"), { code: "EADDRINUSE" })')
  expect([errorCode(error), errorMessage(error)]).toEqual(['EADDRINUSE', 'taken'])
  expect(listenFailureOf('127.0.0.1:1', error).problem).toBe('in-use')
})

test.each([undefined, null, 'text', { code: 'EIO' }])('%j is not an error', (value) => {
  expect([isError(value), errorCode(value), errorMessage(value)]).toEqual([false, '', `${value}`])
})
