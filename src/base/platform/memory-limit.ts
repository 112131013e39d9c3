import { existsSync, readFileSync } from 'node:fs'
import { totalmem } from 'node:os'

const PROCESS_LIMITS = '/proc/self/limits'

/** The bytes that this process may use: the least of physical memory, cgroup and `ulimit -d`. */
export function memoryLimit(): number {
  const limits = existsSync(PROCESS_LIMITS) ? readFileSync(PROCESS_LIMITS, 'utf8') : ''
  const dataLimit = Number(/^Max data size +(\d+)/m.exec(limits)?.[1] ?? 0)
  const known = [totalmem(), process.constrainedMemory(), dataLimit].filter((bytes) => bytes > 0)
  return Math.min(...known)
}
