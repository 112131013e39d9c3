export const CALLERS = 64

/** The loads whose work is counted, each on a new cluster. `CALLERS` divides `calls`. */
export const COUNTED_LOADS = {
  get: { title: 'get', calls: 6_400, partitions: 64, logs: 1 },
  put: { title: 'put', calls: 3_200, partitions: 64, logs: 1 },
  scan: { title: 'scan of 20 keys', calls: 640, partitions: 64, logs: 1 },
  lock: { title: 'lock and release', calls: 1_280, partitions: 64, logs: 1 },
  'one-log': { title: 'transaction within a log', calls: 1_280, partitions: 64, logs: 1 },
  'two-logs': { title: 'transaction across two logs', calls: 1_280, partitions: 2, logs: 2 }
} as const

export type CountedLoad = keyof typeof COUNTED_LOADS
