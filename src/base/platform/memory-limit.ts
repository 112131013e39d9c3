import { existsSync, readFileSync } from 'node:fs'
import { totalmem } from 'node:os'

const PROCESS_LIMITS = '/proc/self/limits'
const MAPPINGS = '/proc/self/maps'
/** No process compiles this much code, so a larger mapping for code is mostly unused. */
const USED_CODE_BYTES_MAX = 64 * 1024 ** 2
/** Two threads, for LevelDB's files and for long Redis calls, each map at least 64 MiB. */
const THREADS_CODE_BYTES = 2 * 64 * 1024 ** 2

/** The bytes that this process may use: the least of physical memory, cgroup and `ulimit -d`. */
export function memoryLimit(): number {
  const limits = existsSync(PROCESS_LIMITS) ? readFileSync(PROCESS_LIMITS, 'utf8') : ''
  const dataLimit = Number(/^Max data size +(\d+)/m.exec(limits)?.[1] ?? 0)
  const dataBytes = dataLimit > 0 ? dataLimit - reservedCodeBytes() : 0
  const known = [totalmem(), process.constrainedMemory(), dataBytes].filter((bytes) => bytes > 0)
  return Math.min(...known)
}

/**
 * Node.js 26 maps 512 MiB for compiled code as writable, and more for each thread. That takes no
 * memory, but `ulimit -d` counts it. Needs Linux.
 */
export function reservedCodeBytes(): number {
  let reserved = 0
  for (const [, from, to] of readFileSync(MAPPINGS, 'latin1').matchAll(/^(\w+)-(\w+) rwx/gm)) {
    const bytes = Number(BigInt(`0x${to}`) - BigInt(`0x${from}`))
    if (bytes > USED_CODE_BYTES_MAX) reserved += bytes
  }
  return reserved === 0 ? 0 : reserved + THREADS_CODE_BYTES
}
