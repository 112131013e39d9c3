import process from 'node:process'
import { setFlagsFromString } from 'node:v8'
import zlib from 'node:zlib'

const FAST_CALLS_NODE_MIN = 24

// From Node.js 24 on, optimized code calls `zlib.crc32` directly. Node.js 26.15 then aborts if a
// garbage collection discards that code during the call: "Lazy deopt after a fast API call".
if (Number.parseInt(process.versions.node, 10) >= FAST_CALLS_NODE_MIN)
  setFlagsFromString('--no-turbo-fast-api-calls')

export const crc32 = zlib.crc32
