import { expect, test } from 'vitest'
import { rejectionReasonOf } from '../../../../../src/base/protocol/links/rejection-reason.ts'

test.each([
  ['overloaded', 0, 'node-overloaded'],
  ['overloaded', 1, 'partition-overloaded'],
  ['unavailable', 0, undefined],
  ['unavailable', 1, 'session-expired'],
  ['stale_request', 1, undefined]
] as const)('%s with the applied index %i has the reason %s', (code, applied, reason) => {
  expect(rejectionReasonOf({ code, applied })).toBe(reason)
})
