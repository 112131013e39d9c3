/** From IANA's registry of CBOR tags. These numbers are stored, and must never change. */
export const TAG = {
  dateText: 0,
  date: 1,
  bigint: 2,
  negativeBigint: 3,
  shareable: 28,
  reference: 29,
  set: 258,
  map: 259,
  regExp: 21_066,
  selfDescribed: 55_799
} as const

/** The little-endian tags of RFC 8746. A Uint8Array is written as a byte string without a tag. */
export const TYPED_ARRAYS = [
  [64, Uint8Array],
  [68, Uint8ClampedArray],
  [69, Uint16Array],
  [70, Uint32Array],
  [71, BigUint64Array],
  [72, Int8Array],
  [77, Int16Array],
  [78, Int32Array],
  [79, BigInt64Array],
  [85, Float32Array],
  [86, Float64Array]
] as const

/** Whether `bytes` begin with the tag `selfDescribed`, which no UTF-8 text does. */
export const isSelfDescribed = (bytes: Uint8Array): boolean =>
  bytes[0] === 0xd9 && bytes[1] === 0xd9 && bytes[2] === 0xf7
