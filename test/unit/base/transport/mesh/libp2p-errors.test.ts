import { expect, test } from 'vitest'
import { dialFailureOf } from '../../../../../src/base/transport/mesh/libp2p-errors.ts'

const named = (name: string, message: string): Error => Object.assign(new Error(message), { name })
const coded = (code: string): Error => Object.assign(new Error(`connect ${code}`), { code })

test.each([
  [coded('ECONNREFUSED'), 'refused'],
  [coded('EHOSTUNREACH'), 'unreachable'],
  [coded('ENOTFOUND'), 'unknown-host'],
  [coded('EAI_AGAIN'), 'unknown-host'],
  [coded('ETIMEDOUT'), 'timed-out'],
  [new Error('dial failed', { cause: coded('ECONNREFUSED') }), 'refused'],
  [new AggregateError([coded('ECONNREFUSED'), coded('ECONNREFUSED')]), 'refused'],
  // A refusal at one address proves nothing about the others.
  [new AggregateError([coded('ECONNREFUSED'), coded('ETIMEDOUT')]), 'unreachable'],
  [new AggregateError([]), 'unreachable'],
  [named('TimeoutError', 'the operation was aborted due to timeout'), 'timed-out'],
  [named('TimeoutError', 'the connection closed'), 'timed-out'],
  [named('EncryptionFailedError', 'read ECONNRESET'), 'unreachable'],
  [named('UnsupportedProtocolError', 'protocol selection failed'), 'incompatible'],
  [named('InvalidPeerIdError', 'Can not dial self'), 'self'],
  ['no error at all', 'unreachable']
] as const)('%s is %s', (error, failure) => {
  expect(dialFailureOf(error)).toBe(failure)
})
