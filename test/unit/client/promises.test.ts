import { expect, test } from 'vitest'
import { failure } from '../../../src/base/protocol/errors.ts'
import { toPromise } from '../../../src/client/promises.ts'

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
