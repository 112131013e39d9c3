import zlib from 'node:zlib'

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
  if (data.length > HEAP_ARRAY_BYTES_MAX) return zlib.crc32(data, initial)
  const copy = scratchByLength[data.length] as Uint8Array
  copy.set(data)
  return zlib.crc32(copy, initial)
}
