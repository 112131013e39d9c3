export interface ResourceUsage {
  /** The CPU time that this thread has used since it started. */
  readonly cpuMs: number
  /** The memory of all JavaScript values, including buffers and values that are no longer used. */
  readonly heapBytes: number
  /** Node.js ends the process when the heap reaches this size. */
  readonly heapBytesMax: number
}

/** A call takes a few microseconds. */
export type MeasureUsage = () => ResourceUsage

/** For simulated processes, in which computation takes neither time nor memory. */
export const measureNothing: MeasureUsage = () => ({ cpuMs: 0, heapBytes: 0, heapBytesMax: 0 })
