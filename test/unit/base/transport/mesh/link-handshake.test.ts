import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { Malformed, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import {
  encodeHello,
  encodeRefused,
  GREETING
} from '../../../../../src/base/transport/mesh/link-handshake.ts'

const INSTANCE = Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 0xff)

test('greetings round-trip', () => {
  const greeting = GREETING.decode(encodeHello(INSTANCE, 300, utf8('who I am')))
  expect(greeting).toEqual({
    type: 'hello',
    instance: '01020304050607ff',
    number: 300,
    hello: utf8('who I am')
  })
  expect(GREETING.decode(encodeRefused())).toEqual({ type: 'refused' })
})

test('the longest hello passes, a longer one does not', () => {
  const longest = new Uint8Array(64 * 1024)
  expect(GREETING.decode(encodeHello(INSTANCE, 1, longest)).type).toBe('hello')
  const longer = encodeHello(INSTANCE, 1, new Uint8Array(64 * 1024 + 1))
  expect(() => GREETING.decode(longer)).toThrow(Malformed)
})

test('invalid greetings throw only Malformed', async () => {
  for (const bytes of [[], [0], [3], [2, 0], [1], [1, 1, 2, 3]]) {
    expect(() => GREETING.decode(Uint8Array.from(bytes))).toThrow(Malformed)
  }
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 40 }), (bytes) => {
      try {
        GREETING.decode(bytes)
      } catch (error) {
        expect(error).toBeInstanceOf(Malformed)
      }
    })
  )
})
