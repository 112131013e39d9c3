import zlib from 'node:zlib'

type Crc32 = (data: Uint8Array, initial: number) => number

/** For shorter data, the call of the addon costs more than its speed saves. */
const ADDON_BYTES_MIN = 512
/** Not a literal in the import, so that the bundler of an application leaves the addon alone. */
const ADDON = '@node-rs/crc32'
let crc32OfLong: Crc32 = zlib.crc32

/**
 * Makes `crc32` use the processor's carry-less multiplication, which is four to eight times as fast
 * as zlib. Rejects if the optional addon has no binary here, and `crc32` then keeps using zlib.
 */
export async function loadCrcAddon(): Promise<void> {
  const addon: { crc32: Crc32 } = await import(/* webpackIgnore: true */ /* @vite-ignore */ ADDON)
  crc32OfLong = addon.crc32
}

/** V8 keeps an array of up to this size on its heap, until native code asks for its memory. */
const HEAP_ARRAY_BYTES_MAX = 64
const scratch = new ArrayBuffer(HEAP_ARRAY_BYTES_MAX)
const scratchByLength = Array.from(
  { length: HEAP_ARRAY_BYTES_MAX + 1 },
  (_, length) => new Uint8Array(scratch, 0, length)
)

/**
 * `zlib.crc32` allocates memory for a string or an array on the heap, which can start a garbage
 * collection. If that discards the optimized caller, Node.js 26.15 aborts: "Lazy deopt after a fast
 * API call". So short data is first copied off the heap, which is faster too.
 */
export function crc32(data: Uint8Array, initial = 0): number {
  if (data.length >= ADDON_BYTES_MIN) return crc32OfLong(data, initial)
  if (data.length > HEAP_ARRAY_BYTES_MAX) return zlib.crc32(data, initial)
  const copy = scratchByLength[data.length] as Uint8Array
  copy.set(data)
  return zlib.crc32(copy, initial)
}
