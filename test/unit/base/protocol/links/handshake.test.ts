import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { ByteWriter, Malformed } from '../../../../../src/base/protocol/bytes.ts'
import {
  CLIENT_HELLO,
  decodeHello,
  encodeHello,
  type Hello
} from '../../../../../src/base/protocol/links/handshake.ts'

const id = fc.stringMatching(/^[0-9a-f]{32}$/)
const number = fc.nat(Number.MAX_SAFE_INTEGER)
const hello: fc.Arbitrary<Hello> = fc.record({
  version: fc.integer({ min: 1, max: 9 }),
  client: fc.constant(false),
  clusterId: fc.oneof(id, fc.constant('')),
  nodeId: fc.string({ minLength: 1, maxLength: 60 }),
  storeId: id,
  bootCount: number,
  bootNonce: number,
  durableSequence: number,
  epoch: number,
  bootstrap: fc.boolean(),
  expect: fc.nat(9),
  addresses: fc.array(fc.string({ maxLength: 40 }), { maxLength: 32 }),
  http: fc.string({ maxLength: 40 }),
  zone: fc.string({ maxLength: 40 })
})

test('a hello round-trips', async () => {
  const same = (sent: Hello): void => {
    expect(decodeHello(encodeHello(sent))).toEqual(sent)
  }
  await fc.assert(fc.property(hello, same))
  expect(decodeHello(encodeHello(CLIENT_HELLO))).toEqual(CLIENT_HELLO)
})

test('random or corrupted bytes decode or throw Malformed', async () => {
  const check = (bytes: Uint8Array): void => {
    try {
      decodeHello(bytes)
    } catch (error) {
      expect(error).toBeInstanceOf(Malformed)
    }
  }
  await fc.assert(fc.property(fc.uint8Array({ maxLength: 300 }), check))
  const flipped = fc.tuple(hello, fc.nat(), fc.nat(255))
  const flip = ([sent, at, value]: [Hello, number, number]): void => {
    const bytes = encodeHello(sent).slice()
    bytes[at % bytes.length] = value
    check(bytes)
  }
  await fc.assert(fc.property(flipped, flip))
})

test('a truncated hello is rejected at every length', () => {
  const bytes = encodeHello({ ...CLIENT_HELLO, addresses: ['/ip4/127.0.0.1/tcp/1'] })
  for (let length = 0; length < bytes.length; length++) {
    expect(() => decodeHello(bytes.subarray(0, length))).toThrow(Malformed)
  }
})

test('trailing fields are ignored', () => {
  const more = new ByteWriter().raw(encodeHello(CLIENT_HELLO)).text('new').finish()
  expect(decodeHello(more)).toEqual(CLIENT_HELLO)
})

test('the hello of version 1 is understood, so that its sender can be told to update', () => {
  const id = '0123456789abcdef'.repeat(2)
  const own = { client: false, clusterId: id, nodeId: 'n', storeId: id, bootCount: 3 } as const
  const incarnation = {
    bootNonce: 300,
    durableSequence: 5,
    epoch: 6,
    bootstrap: true,
    expect: 7
  } as const
  const at = { addresses: ['/a', '/b'], http: 'h', zone: 'z' } as const
  const ids = Buffer.from(id).toString('hex')
  const bytes = Buffer.from(`010220${ids}016e20${ids}03ac0205060702022f61022f620168017a`, 'hex')
  expect(decodeHello(bytes)).toEqual({ version: 1, ...own, ...incarnation, ...at })
})

test('a node without an id and a client with one are rejected', () => {
  expect(() => decodeHello(encodeHello({ ...CLIENT_HELLO, client: false }))).toThrow(Malformed)
  expect(() => decodeHello(encodeHello({ ...CLIENT_HELLO, nodeId: 'a' }))).toThrow(Malformed)
})
