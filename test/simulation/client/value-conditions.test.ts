import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { Codec } from '../../../src/client/api/key-api.ts'
import { bytes, json, jsonOrText } from '../../../src/client/codecs/codecs.ts'
import { msgpack } from '../../../src/client/codecs/msgpack.ts'
import { cbor } from '../../../src/layers/cbor/codec.ts'
import { simulate } from '../../../src/testing/simulate.ts'

const SMALL = { seed: 1, nodes: 1, partitions: 4 }

/** Like a codec that encrypts, it never writes the same bytes twice. */
function salted(): Codec<unknown> {
  let salt = 0
  return {
    encode: (value) => Uint8Array.of(++salt, ...cbor().encode(value)),
    decode: (stored) => cbor().decode(stored.subarray(1))
  }
}

class Price {
  readonly #cents: number
  constructor(cents: number) {
    this.#cents = cents
  }
  toString(): string {
    return String(this.#cents)
  }
}

const PRICES: Codec<unknown> = {
  encode: (price) => utf8(String(price)),
  decode: (stored) => new Price(Number(utf8Text(stored)))
}

function cyclic(name: string): object {
  const tags = new Map([[1n, new Set([/a/g, new Date(5), Float32Array.of(1)])]])
  const value = { name, tags, self: {} }
  return Object.assign(value, { self: value })
}

/** Whether the condition holds in `txn` without and with reads, and in a callback. */
async function verdicts(kv: KeyMesh, value: unknown): Promise<boolean[]> {
  const conditions = [{ key: 'k', value }]
  const blind = await kv.txn({ if: conditions, ops: [{ delete: 'other' }] })
  const reading = await kv.txn({ if: conditions, ops: [{ get: 'other' }] })
  const checked = await kv
    .transaction(async (tx) => tx.check({ key: 'k', value }))
    .then(
      () => true,
      (error: unknown) => {
        expect(error).toMatchObject({ code: 'conflict' })
        return false
      }
    )
  return [blind.committed, reading.committed, checked]
}

const CASES: readonly (readonly [string, Codec<unknown>, stored: Uint8Array, other: unknown])[] = [
  ['plain text', jsonOrText(), utf8('safe'), 'unsafe'],
  ['JSON with spaces and escapes', json(), utf8('{"a": "\\u00e9", "b": 30.0}'), { a: 'é' }],
  ['a negative zero', json(), utf8('[-0.0]'), [null]],
  ['MessagePack with a 32-bit float', msgpack(), Uint8Array.of(0xca, 0x3f, 0xc0, 0, 0), 1],
  ['CBOR with a long header', cbor(), Uint8Array.of(0xd9, 0xd9, 0xf7, 0x98, 1, 0xf7), [null]],
  ['a cyclic value with a salt', salted(), salted().encode(cyclic('a')).with(0, 0), cyclic('b')],
  ['an instance with a private field', PRICES, utf8('007'), new Price(8)]
]

test.each(CASES)('a condition holds for %s as get returns it', async (_, codec, stored, other) => {
  await simulate(SMALL, async ({ clients: [client] }) => {
    await client.namespace('', { codec: bytes }).put('k', stored)
    const kv = client.namespace('', { codec })
    expect(await verdicts(kv, await kv.get('k'))).toEqual([true, true, true])
    expect(await verdicts(kv, other)).toEqual([false, false, false])
  })
})

test('the order of properties does not matter, and an undecodable value differs', async () => {
  await simulate(SMALL, async ({ clients: [kv] }) => {
    await kv.put('k', { a: 1, b: [{ c: 2, d: 3 }] })
    expect(await verdicts(kv, { b: [{ d: 3, c: 2 }], a: 1 })).toEqual([true, true, true])
    await kv.namespace('', { codec: bytes }).put('k', Uint8Array.of(0xff))
    expect(await verdicts(kv, 'ÿ')).toEqual([false, false, false])
  })
})

test('of all clients that swap a value with other bytes, exactly one succeeds', async () => {
  await simulate({ ...SMALL, clients: 4 }, async ({ clients }) => {
    for (let round = 0; round < 10; round++) {
      await clients[0].namespace('', { codec: bytes }).put('k', utf8('{ "owner": null }'))
      const swaps = clients.map((kv, owner) =>
        kv.txn({
          if: [{ key: 'k', value: { owner: null } }],
          ops: [{ put: 'k', value: { owner } }]
        })
      )
      const winners = (await Promise.all(swaps)).flatMap(({ committed }, i) => (committed ? i : []))
      expect([await clients[0].get('k')]).toEqual(winners.map((owner) => ({ owner })))
    }
  })
})
