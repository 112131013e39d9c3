import { existsSync, readFileSync } from 'node:fs'
import { totalmem } from 'node:os'
import { join } from 'node:path'

/** The supervisor of `--processes` sets this variable for its workers, to their number. */
export const WORKER_VARIABLE = 'KEYMESH_SUPERVISED'

const PROCESS_LIMITS = '/proc/self/limits'
const OWN_CGROUPS = '/proc/self/cgroup'
const CGROUP_ROOT = '/sys/fs/cgroup'
const MAPPINGS = '/proc/self/maps'
/** No process compiles this much code, so a larger mapping for code is mostly unused. */
const USED_CODE_BYTES_MAX = 64 * 1024 ** 2
/** Two threads, for LevelDB's files and for long Redis calls, each map at least 64 MiB. */
const THREADS_CODE_BYTES = 2 * 64 * 1024 ** 2

const textOf = (file: string): string => (existsSync(file) ? readFileSync(file, 'utf8') : '')
const leastOf = (limits: readonly number[]): number => Math.min(...limits.filter((one) => one > 0))

/**
 * The bytes that this process may use. The workers of one supervisor share the physical memory and
 * the cgroup, but each has its own `ulimit -d`.
 */
export function memoryLimit(): number {
  const dataLimit = Number(/^Max data size +(\d+)/m.exec(textOf(PROCESS_LIMITS))?.[1] ?? 0)
  const dataBytes = dataLimit > 0 ? dataLimit - reservedCodeBytes() : 0
  const sharedBytes = leastOf([totalmem(), process.constrainedMemory(), cgroupLimit()])
  const workers = Number(process.env[WORKER_VARIABLE]) || 1
  return leastOf([Math.floor(sharedBytes / workers), dataBytes])
}

/**
 * The least limit of the process's cgroup and its ancestors, such as a slice of systemd. Node.js
 * reads only the first. `own` has a line for each hierarchy; that of version 2 names no controller.
 */
export function cgroupLimit(own = textOf(OWN_CGROUPS), root = CGROUP_ROOT): number {
  const limits: number[] = []
  for (const [, controller = '', path = ''] of own.matchAll(/^\d+:(memory|):(.+)$/gm)) {
    const files = controller === '' ? ['memory.max', 'memory.high'] : ['memory.limit_in_bytes']
    for (const names = path.split('/'); names.length > 0; names.pop())
      for (const file of files) limits.push(Number(textOf(join(root, controller, ...names, file))))
  }
  return leastOf(limits)
}

/**
 * Node.js maps 512 MiB for compiled code as writable, and more for each thread. That takes no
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
