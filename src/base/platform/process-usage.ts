import type { MeasureUsage } from './resource-usage.ts'

export const measureProcess: MeasureUsage = () => {
  const { user, system } = process.cpuUsage()
  // Load `node:v8` lazily, so that it does not slow the start of nodes that run no Redis scripts.
  const heap = process.getBuiltinModule('node:v8').getHeapStatistics()
  return {
    cpuMs: (user + system) / 1_000,
    heapBytes: heap.used_heap_size + heap.external_memory,
    heapBytesMax: heap.heap_size_limit
  }
}
