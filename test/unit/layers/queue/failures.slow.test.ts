import { expect, test } from 'vitest'
import { stackOf, summaryOf } from '../../../../src/layers/queue/failures.ts'

test('whatever a handler throws is described', () => {
  const cycle = { id: 1n, self: {} }
  cycle.self = cycle
  const revoked = Proxy.revocable({}, {})
  revoked.revoke()
  for (const [thrown, text] of [
    [{ message: 'full', code: 550 }, '{code: 550, message: "full"}'],
    [{ body: 'x'.repeat(9_000), message: 'full' }, '{message: "full", body: "xx'],
    [{ data: { errors: [{ detail: 'full' }] } }, '{data: {errors: [{detail: "full"}]}}'],
    [[new RangeError('full')], '[RangeError: full]'],
    [new Map([['a', 1]]), '[["a", 1]]'],
    [new Response('', { status: 503 }), 'status: 503'],
    [Object.create({ toString: () => 'full' }), 'full'],
    [Object.create(null), '{}'],
    [{ config: { Authorization: 'Bearer a' } }, '{config: {Authorization: …}}'],
    [cycle, '{id: 1, self: an Object}'],
    [false, 'false'],
    [Symbol('full'), 'full'],
    [{ inner: revoked.proxy }, 'throws when it is read']
  ]) {
    expect(summaryOf(thrown)).toContain(text)
    expect(summaryOf(thrown).length).toBeLessThanOrEqual(2_000)
    expect(stackOf(new Error('outer', { cause: thrown }))).toContain(text)
  }
})
