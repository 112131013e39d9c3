import type { Codec } from '../../client/key-api.ts'
import { decodeCbor } from './decode.ts'
import { encodeCbor } from './encode.ts'

/**
 * Stores values as CBOR (RFC 8949). In addition to the JSON types, it keeps all numbers, bigints of
 * any size, Date, RegExp, Map, Set, typed arrays, undefined members, and shared and circular
 * references. It rejects what would not read back unchanged, such as functions and instances of
 * other classes. A Buffer becomes a Uint8Array.
 *
 * Counters written by `increment` read as numbers, but a number written by this codec cannot be
 * incremented.
 * @example
 * const carts = kv.namespace('cart/', { codec: cbor<Map<string, bigint>>() })
 */
export function cbor<V = unknown>(): Codec<V> {
  return {
    encode: encodeCbor,
    decode: (bytes) => decodeCbor(bytes) as V,
    decodeCounter: (value) => value as V
  }
}
