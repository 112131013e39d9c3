import { readdirSync, readFileSync } from 'node:fs'
import {
  constants,
  type ELDHistogram,
  monitorEventLoopDelay,
  PerformanceObserver
} from 'node:perf_hooks'
import process from 'node:process'
import { getHeapSpaceStatistics, type HeapSpaceInfo } from 'node:v8'
import {
  counter,
  gauge,
  Histogram,
  labelled,
  type Metric,
  samplesOf
} from '../../base/platform/metrics.ts'
import { ifAvailable } from '../../base/platform/process-usage.ts'

// The default metrics of the Prometheus client for Node.js, which dashboards expect by name.

const RESOLUTION_MS = 10
const NS_PER_SECOND = 1e9
const US_PER_SECOND = 1e6
const MS_PER_SECOND = 1e3
const GC_BOUNDS_MS = [1, 10, 100, 1_000, 2_000, 5_000]
const GC_KINDS: Readonly<Record<number, string>> = {
  [constants.NODE_PERFORMANCE_GC_MAJOR]: 'major',
  [constants.NODE_PERFORMANCE_GC_MINOR]: 'minor',
  [constants.NODE_PERFORMANCE_GC_INCREMENTAL]: 'incremental',
  [constants.NODE_PERFORMANCE_GC_WEAKCB]: 'weakcb'
}

type EventLoopDelays = Record<'min' | 'max' | 'mean' | 'stddev' | 'p50' | 'p90' | 'p99', number>

interface DelaySource {
  readonly delays: EventLoopDelays | undefined
}

interface ProcessSample extends DelaySource {
  /** How long an immediate waited after the previous scrape. */
  readonly lagMs: number
  readonly collections: Readonly<Record<string, Histogram>>
  readonly cpu: NodeJS.CpuUsage
  readonly memory: NodeJS.MemoryUsage | undefined
  readonly spaces: readonly HeapSpaceInfo[]
}

const EVENT_LOOP_METRICS: readonly Metric<DelaySource>[] = [
  delayGauge('min', 'The minimum recorded event loop delay.'),
  delayGauge('max', 'The maximum recorded event loop delay.'),
  delayGauge('mean', 'The mean of the recorded event loop delays.'),
  delayGauge('stddev', 'The standard deviation of the recorded event loop delays.'),
  delayGauge('p50', 'The 50th percentile of the recorded event loop delays.'),
  delayGauge('p90', 'The 90th percentile of the recorded event loop delays.'),
  delayGauge('p99', 'The 99th percentile of the recorded event loop delays.')
]

function delayGauge(name: keyof EventLoopDelays, help: string): Metric<DelaySource> {
  return gauge(`nodejs_eventloop_lag_${name}_seconds`, help, ({ delays }) => delays?.[name])
}

/**
 * Reads and resets `histogram`. Returns `previous` if there are no new samples, because an empty
 * histogram reports meaningless values.
 */
export function takeDelays(
  histogram: ELDHistogram,
  previous: EventLoopDelays | undefined
): EventLoopDelays | undefined {
  if (histogram.count === 0) return previous
  const { min, max, mean, stddev } = histogram
  const delays = {
    min: min / NS_PER_SECOND,
    max: max / NS_PER_SECOND,
    mean: mean / NS_PER_SECOND,
    stddev: stddev / NS_PER_SECOND,
    p50: histogram.percentile(50) / NS_PER_SECOND,
    p90: histogram.percentile(90) / NS_PER_SECOND,
    p99: histogram.percentile(99) / NS_PER_SECOND
  }
  histogram.reset()
  return delays
}

export const PROCESS_METRICS: readonly Metric<ProcessSample>[] = [
  cpuCounter('user_', 'user', ({ user }) => user),
  cpuCounter('system_', 'system', ({ system }) => system),
  cpuCounter('', 'user and system', ({ user, system }) => user + system),
  gauge(
    'process_start_time_seconds',
    'Start time of the process since unix epoch in seconds.',
    () => Math.round(performance.timeOrigin / MS_PER_SECOND)
  ),
  memoryGauge('process_resident_memory_bytes', 'Resident memory size', 'rss'),
  gauge('process_virtual_memory_bytes', 'Virtual memory size in bytes.', () =>
    procNumber('status', /^VmSize:\s*(\d+) kB/m, 1_024)
  ),
  gauge('process_heap_bytes', 'Process heap size in bytes.', () =>
    procNumber('status', /^VmData:\s*(\d+) kB/m, 1_024)
  ),
  // Reading the directory takes one descriptor.
  gauge('process_open_fds', 'Number of open file descriptors.', () =>
    ifAvailable(() => readdirSync('/proc/self/fd').length - 1)
  ),
  gauge('process_max_fds', 'Maximum number of open file descriptors.', () =>
    procNumber('limits', /^Max open files\s+(\d+)/m, 1)
  ),
  gauge(
    'nodejs_eventloop_lag_seconds',
    'Lag of event loop in seconds.',
    ({ lagMs }) => lagMs / MS_PER_SECOND
  ),
  ...EVENT_LOOP_METRICS,
  ...activeGauges('resources', () => process.getActiveResourcesInfo()),
  ...activeGauges('handles', () => classNames('_getActiveHandles')),
  ...activeGauges('requests', () => classNames('_getActiveRequests')),
  memoryGauge('nodejs_heap_size_total_bytes', 'Process heap size from Node.js', 'heapTotal'),
  memoryGauge('nodejs_heap_size_used_bytes', 'Process heap size used from Node.js', 'heapUsed'),
  memoryGauge('nodejs_external_memory_bytes', 'Node.js external memory size', 'external'),
  spaceGauge('total', 'space_size'),
  spaceGauge('used', 'space_used_size'),
  spaceGauge('available', 'space_available_size'),
  labelled.gauge(
    'nodejs_version_info',
    'Node.js version info.',
    ['version', 'major', 'minor', 'patch'],
    () => [{ labels: [process.version, ...process.versions.node.split('.')], value: 1 }]
  ),
  labelled.timing(
    'nodejs_gc_duration_seconds',
    'Garbage collection duration by kind, one of major, minor, incremental or weakcb.',
    ['kind'],
    ({ collections }) => samplesOf(collections)
  )
]

function cpuCounter(
  infix: string,
  mode: string,
  microseconds: (cpu: NodeJS.CpuUsage) => number
): Metric<ProcessSample> {
  const help = `Total ${mode} CPU time spent in seconds.`
  const name = `process_cpu_${infix}seconds_total`
  return counter(name, help, ({ cpu }) => microseconds(cpu) / US_PER_SECOND)
}

function memoryGauge(
  name: string,
  subject: string,
  field: keyof NodeJS.MemoryUsage
): Metric<ProcessSample> {
  return gauge(name, `${subject} in bytes.`, ({ memory }) => memory?.[field])
}

function spaceGauge(
  size: string,
  field: Exclude<keyof HeapSpaceInfo, 'space_name'>
): Metric<ProcessSample> {
  const name = `nodejs_heap_space_size_${size}_bytes`
  const help = `Process heap space size ${size} from Node.js in bytes.`
  return labelled.gauge(name, help, ['space'], ({ spaces }) =>
    spaces.map((space) => ({
      labels: [space.space_name.replace(/_space$/, '')],
      value: space[field]
    }))
  )
}

function activeGauges(things: string, types: () => readonly string[]): Metric<ProcessSample>[] {
  const name = `nodejs_active_${things}`
  const help = `Number of active ${things} by type.`
  const byType = () =>
    [...Map.groupBy(types(), String)].map(([type, all]) => ({ labels: [type], value: all.length }))
  return [
    labelled.gauge(name, help, ['type'], byType),
    gauge(`${name}_total`, `Total number of active ${things}.`, () => types().length)
  ]
}

/** Node.js does not document these two functions, so they may be missing. */
function classNames(list: '_getActiveHandles' | '_getActiveRequests'): string[] {
  const lists = process as Partial<Record<typeof list, () => readonly (object | undefined)[]>>
  return (lists[list]?.() ?? []).flatMap((item) => item?.constructor?.name ?? [])
}

function procNumber(file: string, pattern: RegExp, unit: number): number | undefined {
  const digits = ifAvailable(() => pattern.exec(readFileSync(`/proc/self/${file}`, 'utf8'))?.[1])
  return digits === undefined ? undefined : Number(digits) * unit
}

class Sampler {
  readonly #histogram = monitorEventLoopDelay({ resolution: RESOLUTION_MS })
  readonly #collections: Record<string, Histogram> = {}
  #delays: EventLoopDelays | undefined
  #lagMs = 0

  constructor() {
    this.#histogram.enable()
    new PerformanceObserver((list) => {
      for (const entry of list.getEntries()) {
        const { detail } = entry.toJSON() as { readonly detail: { readonly kind: number } }
        // The only other kind is the minor mark-sweep of newer versions of V8.
        const kind = GC_KINDS[detail.kind] ?? 'minor'
        this.#collections[kind] ??= new Histogram(GC_BOUNDS_MS)
        this.#collections[kind].observe(entry.duration)
      }
    }).observe({ entryTypes: ['gc'] })
  }

  sample(): ProcessSample {
    const startedAt = performance.now()
    setImmediate(() => {
      this.#lagMs = performance.now() - startedAt
    })
    this.#delays = takeDelays(this.#histogram, this.#delays)
    return {
      delays: this.#delays,
      lagMs: this.#lagMs,
      collections: this.#collections,
      cpu: process.cpuUsage(),
      memory: ifAvailable(() => process.memoryUsage()),
      spaces: getHeapSpaceStatistics()
    }
  }
}

let sampler: Sampler | undefined

/**
 * All nodes of a process share the sampler. It starts at the first scrape, because it costs a timer
 * and a performance observer.
 */
export function sampleProcess(): ProcessSample {
  sampler ??= new Sampler()
  return sampler.sample()
}
