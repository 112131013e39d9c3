import { setFlagsFromString } from 'node:v8'
import zlib from 'node:zlib'

let hasFastCalls = true

/**
 * Optimized code calls `zlib.crc32` directly. Node.js 26.15 then aborts if a
 * garbage collection discards that code during the call: "Lazy deopt after a fast API call". So the
 * first use turns such calls off. Doing that on import would void the code cache of short commands.
 */
export function crc32(data: Uint8Array | string, initial = 0): number {
  if (hasFastCalls) setFlagsFromString('--no-turbo-fast-api-calls')
  hasFastCalls = false
  return zlib.crc32(data, initial)
}
