import { expect, test } from 'vitest'
import { type Failure, failure } from '../../../../src/base/protocol/errors.ts'
import { toPromise } from '../../../../src/client/calls/promises.ts'

test('a synchronous outcome settles the promise, with or without a signal', async () => {
  for (const signal of [undefined, new AbortController().signal]) {
    const good = toPromise<{ readonly ok: true }>(signal, (done) => {
      done({ ok: true })
      return () => {}
    })
    expect(await good).toEqual({ ok: true })
    const refused = toPromise(signal, (done) => {
      done({ ok: false, failure: failure('closed', 'this client was closed') })
      return () => {}
    })
    await expect(refused).rejects.toMatchObject({ code: 'closed' })
  }
})

test.each([
  ['overloaded', true, false],
  ['overloaded', false, true],
  ['timeout', true, true]
] as const)('%s, shedding load %s: has a stack %s', async (code, shedsLoad, hasStack) => {
  const limit = Error.stackTraceLimit
  const start = (done: (outcome: { ok: false; failure: Failure }) => void) => {
    setImmediate(done, { ok: false, failure: failure(code, 'refused') })
    return () => {}
  }
  const { stack } = await toPromise(undefined, start, shedsLoad).catch((error: Error) => error)
  expect(stack).toMatch(hasStack ? /promises\.test\.ts/ : /^KeyMeshError: refused$/)
  expect(Error.stackTraceLimit).toBe(limit)
})
