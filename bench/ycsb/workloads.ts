export type Operation =
  'read' | 'update' | 'updateNext' | 'readAndUpdate' | 'insert' | 'readLatest' | 'scan'

/** The percentage of each operation. */
export type Mix = Readonly<Partial<Record<Operation, number>>>

export const DISTRIBUTIONS = ['zipfian', 'uniform'] as const
export type Distribution = (typeof DISTRIBUTIONS)[number]

export interface Workload {
  readonly about: string
  readonly mix: Mix
  /** The fixed rate at which latency is measured, for values of up to 4 kB. */
  readonly perSecond: number
  /** Overrides `--keys`. */
  readonly keys?: Distribution
  /** The data files are evicted from the page cache while the workload runs. */
  readonly isCold?: true
  /** It runs once, at its peak rate, as soon as the records are loaded. */
  readonly followsLoad?: true
}

const A = { about: '50% updates', mix: { read: 50, update: 50 }, perSecond: 1_000 }
const C = { about: 'reads', mix: { read: 100 }, perSecond: 1_500 }
const E = { about: 'short scans', mix: { scan: 95, insert: 5 }, perSecond: 20 }

/** In the order in which they run: D and E add records, and the cold ones empty the page cache. */
const TABLE = {
  A,
  'A-uniform': { ...A, keys: 'uniform' },
  B: { about: '5% updates', mix: { read: 95, update: 5 }, perSecond: 1_500 },
  C,
  'C-uniform': { ...C, keys: 'uniform' },
  F: { about: 'read, then update', mix: { read: 50, readAndUpdate: 50 }, perSecond: 700 },
  D: { about: 'latest records', mix: { readLatest: 95, insert: 5 }, perSecond: 1_500 },
  E,
  'C-cold': { ...C, perSecond: 1_000, keys: 'uniform', isCold: true },
  'A-cold': { ...A, perSecond: 500, keys: 'uniform', isCold: true },
  'E-cold': { ...E, keys: 'uniform', isCold: true },
  'A-loaded': { ...A, followsLoad: true }
} as const

export type WorkloadName = keyof typeof TABLE
export const WORKLOADS: Readonly<Record<WorkloadName, Workload>> = TABLE
export const WORKLOAD_NAMES = Object.keys(TABLE) as WorkloadName[]
