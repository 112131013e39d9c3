import type { Codec } from '../../client/api/key-api.ts'
import { decodeCbor } from './decode.ts'
import { encodeCbor } from './encode.ts'

/**
 * Stores values as CBOR (RFC 8949). In addition to the JSON types, it keeps all numbers, bigints of
 * any size, Date, RegExp, Map, Set, typed arrays, undefined members, and shared and circular
 * references. It rejects what would not read back unchanged, such as functions and instances of
 * other classes, arrays with holes, unpaired surrogates, and `undefined` as the whole value. A
 * Buffer becomes a Uint8Array, and an object without a prototype a plain one. A typed array keeps
 * only its elements, and a RegExp loses its `lastIndex`.
 *
 * The bytes have definite lengths, and begin with tag 55799. The other tags are 1 (Date), 2 and 3
 * (bigint), 28 and 29 (references), 258 (Set), 259 (Map), 21066 (RegExp), and the little-endian
 * arrays of RFC 8746. The console and the command line show such values, except that `--json` and
 * `keymesh get` into a pipe give the stored bytes.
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
