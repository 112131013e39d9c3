import { open } from 'node:fs/promises'
import { runInNewContext } from 'node:vm'
import { expect, test } from 'vitest'
import {
  errorCode,
  errorMessage,
  isError,
  openErrorMessage
} from '../../../../src/base/platform/errors.ts'
import { listenFailureOf } from '../../../../src/base/transport/errors.ts'

test('an error of another realm keeps its code and message', () => {
  const error = runInNewContext('Object.assign(new Error("taken"), { code: "EADDRINUSE" })')
  expect([errorCode(error), errorMessage(error)]).toEqual(['EADDRINUSE', 'taken'])
  expect(listenFailureOf('127.0.0.1:1', error).problem).toBe('in-use')
})

test.each([undefined, null, 'text', { code: 'EIO' }])('%j is not an error', (value) => {
  expect([isError(value), errorCode(value), errorMessage(value)]).toEqual([false, '', `${value}`])
})

test('the message of a failed open omits the path', async () => {
  expect(await open('missing/file').catch(openErrorMessage)).toBe(
    'ENOENT: no such file or directory'
  )
})
