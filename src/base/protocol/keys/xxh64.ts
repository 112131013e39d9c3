// XXH64 of the xxHash specification, for where the faster xxhash-wasm is not loaded: in the browser
// build, and in a copy of the package that has not connected.

const P1 = 0x9e37_79b1_85eb_ca87n
const P2 = 0xc2b2_ae3d_27d4_eb4fn
const P3 = 0x1656_67b1_9e37_79f9n
const P4 = 0x85eb_ca77_c2b2_ae63n
const P5 = 0x27d4_eb2f_1656_67c5n
const STRIPE_BYTES = 32
const LANE_ROTATIONS = [1n, 7n, 12n, 18n]

const u64 = (value: bigint): bigint => BigInt.asUintN(64, value)
const rotate = (value: bigint, bits: bigint): bigint =>
  u64(value << bits) | (u64(value) >> (64n - bits))
const round = (sum: bigint, lane: bigint): bigint => u64(rotate(sum + lane * P2, 31n) * P1)

export function xxh64(bytes: Uint8Array, seed: bigint): bigint {
  const { length } = bytes
  const view = new DataView(bytes.buffer, bytes.byteOffset, length)
  let at = length - (length % STRIPE_BYTES)
  let hash = (at === 0 ? seed + P5 : hashStripes(view, at, seed)) + BigInt(length)
  for (; at + 8 <= length; at += 8)
    hash = rotate(hash ^ round(0n, view.getBigUint64(at, true)), 27n) * P1 + P4
  for (; at + 4 <= length; at += 4)
    hash = rotate(hash ^ (BigInt(view.getUint32(at, true)) * P1), 23n) * P2 + P3
  for (; at < length; at++) hash = rotate(hash ^ (BigInt(view.getUint8(at)) * P5), 11n) * P1
  hash = u64(hash)
  hash = u64((hash ^ (hash >> 33n)) * P2)
  hash = u64((hash ^ (hash >> 29n)) * P3)
  return hash ^ (hash >> 32n)
}

function hashStripes(view: DataView, end: number, seed: bigint): bigint {
  let sums = [seed + P1 + P2, seed + P2, seed, seed - P1]
  for (let at = 0; at < end; at += STRIPE_BYTES)
    sums = sums.map((sum, i) => round(sum, view.getBigUint64(at + 8 * i, true)))
  const rotated = sums.reduce((hash, sum, i) => hash + rotate(sum, LANE_ROTATIONS[i] as bigint), 0n)
  return sums.reduce((hash, sum) => u64((hash ^ round(0n, sum)) * P1 + P4), rotated)
}
