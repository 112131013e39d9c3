import { errorCode } from './errors.ts'
import type { MeasureUsage } from './resource-usage.ts'
import type { BusyMs } from './utilization.ts'

const totalMs = ({ user, system }: NodeJS.CpuUsage): number => (user + system) / 1_000

export const cpuMs = (): number => totalMs(process.cpuUsage())

/**
 * As in `performance.eventLoopUtilization`, and unlike CPU time, this includes synchronous I/O and
 * waiting for a core. Both keep the thread from doing other work.
 */
export const eventLoopBusyMs: BusyMs = () => performance.now() - performance.nodeTiming.idleTime

/** Only Linux has /proc, and reading it fails when the process has no file descriptor left. */
export function ifAvailable<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch (error) {
    if (errorCode(error) === '') throw error
    return undefined
  }
}

/** How long this thread has been ready to run, but without a core. 0 if that is unknown. */
export function coreWaitMs(): number {
  const { readFileSync } = process.getBuiltinModule('node:fs')
  const nanoseconds = ifAvailable(() => readFileSync('/proc/thread-self/schedstat', 'utf8'))
  return Number(nanoseconds?.split(' ')[1] ?? 0) / 1e6
}

export const residentBytes = (): number | undefined => ifAvailable(process.memoryUsage.rss)

export const measureThread: MeasureUsage = () => {
  // Load `node:v8` lazily, so that it does not slow the start of nodes that run no Redis scripts.
  const heap = process.getBuiltinModule('node:v8').getHeapStatistics()
  return {
    cpuMs: totalMs(process.threadCpuUsage()),
    heapBytes: heap.used_heap_size + heap.external_memory,
    heapBytesMax: heap.heap_size_limit
  }
}
