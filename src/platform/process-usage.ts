import type { MeasureUsage } from './resource-usage.ts'

export const measureProcess: MeasureUsage = () => {
  const { user, system } = process.cpuUsage()
  // A static import would slow down the start of nodes that never run a script.
  const heap = process.getBuiltinModule('node:v8').getHeapStatistics()
  return {
    cpuMs: (user + system) / 1_000,
    heapBytes: heap.used_heap_size + heap.external_memory,
    heapBytesMax: heap.heap_size_limit
  }
}
