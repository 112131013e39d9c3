import { constants, PerformanceObserver } from 'node:perf_hooks'
import process from 'node:process'
import { getHeapSpaceStatistics, getHeapStatistics, setFlagsFromString } from 'node:v8'

const GROWTH_FLAG = 'heap-growing-percent'
const PRETENURING_FLAG = 'allocation-site-pretenuring'
const SIZE_FLAG = 'optimize-for-size'
const SWEEPING_FLAG = 'concurrent-array-buffer-sweeping'
const SEMI_SPACE_BYTES_MAX = 16 * 1024 ** 2
const TURBOFAN_FLAG = 'invocation-count-for-turbofan'
const TURBOFAN_CALLS = 40_000
const SMALL_MEMORY_BYTES = 768 * 1024 ** 2
/** With less memory, V8's own limit is kept. A limit of 512 MiB can be reported a little lower. */
const MEMORY_BYTES_MIN = 500 * 1024 ** 2
/** With less memory, the heap may grow by only about `SCARCE_GROWTH_BYTES`. */
const DOUBLING_MEMORY_BYTES = 1024 ** 3
const SCARCE_GROWTH_BYTES = 32 * 1024 ** 2
/** With this much memory, a small heap may more than double. */
const AMPLE_MEMORY_BYTES = 2 * 1024 ** 3
/**
 * V8 starts a full collection anyway once buffers have grown by 64 MiB. It also reserves 16 MiB of
 * the allowed growth for the young generation.
 */
const AMPLE_GROWTH_BYTES = 80 * 1024 ** 2
/** A node whose caches hold millions of keys has more buffers than this, and no memory to spare. */
const BUFFER_BYTES_MAX = 160 * 1024 ** 2
/** Leaves the limit to V8. */
const AUTOMATIC_PERCENT = 0
const DOUBLING_PERCENT = 100
const COMMAND_PERCENT = 75
const PERCENT_STEP = 25

/**
 * Lets the heap double between two full garbage collections. V8 may allow the small heap of a node
 * as little as 8 MiB of growth. That is less than the young generation, so under load one full
 * collection can follow another, at about 100 ms of CPU time each.
 *
 * Buffers count as growth, including up to 32 MiB of them that are already garbage. They alone
 * would use up the growth of a small heap, so with ample memory it gets a higher percentage. With
 * scarce memory, only a small heap may double.
 */
export function letHeapGrow(memoryBytes: number): void {
  if (isChosen(GROWTH_FLAG) || memoryBytes < MEMORY_BYTES_MIN) return
  let percent = Math.min(DOUBLING_PERCENT, growthPercent(memoryBytes))
  setFlagsFromString(`--${GROWTH_FLAG}=${percent}`)
  afterFullCollections(() => {
    const wanted = growthPercent(memoryBytes)
    if (wanted !== percent) setFlagsFromString(`--${GROWTH_FLAG}=${wanted}`)
    percent = wanted
  })
}

/** With ample memory, V8 would let the heap of a busy command grow to four times its live data. */
export function limitHeapGrowth(): void {
  limitYoungGeneration()
  if (!isChosen(GROWTH_FLAG)) setFlagsFromString(`--${GROWTH_FLAG}=${COMMAND_PERCENT}`)
}

function growthPercent(memoryBytes: number): number {
  const { used_heap_size: heapBytes, external_memory: bufferBytes } = getHeapStatistics()
  const stepsFor = (growthBytes: number): number => (100 * growthBytes) / heapBytes / PERCENT_STEP
  const hasManyBuffers = bufferBytes > BUFFER_BYTES_MAX
  if (memoryBytes < DOUBLING_MEMORY_BYTES) {
    if (hasManyBuffers) return AUTOMATIC_PERCENT
    return Math.min(DOUBLING_PERCENT, Math.round(stepsFor(SCARCE_GROWTH_BYTES)) * PERCENT_STEP)
  }
  if (memoryBytes < AMPLE_MEMORY_BYTES || hasManyBuffers) return DOUBLING_PERCENT
  return Math.max(DOUBLING_PERCENT, Math.ceil(stepsFor(AMPLE_GROWTH_BYTES)) * PERCENT_STEP)
}

function afterFullCollections(run: () => void): void {
  new PerformanceObserver((list) => {
    const kinds = list.getEntries().map((entry) => entry.toJSON().detail.kind)
    if (kinds.includes(constants.NODE_PERFORMANCE_GC_MAJOR)) run()
  }).observe({ entryTypes: ['gc'] })
}

/**
 * Makes V8 collect earlier in a process with little memory. While it sends large replies, the heap
 * then takes about 50 MiB instead of 110.
 */
export function keepHeapSmall(memoryBytes: number): void {
  if (memoryBytes >= SMALL_MEMORY_BYTES) return
  if (!isChosen(SIZE_FLAG)) setFlagsFromString(`--${SIZE_FLAG}`)
  // On a busy machine, another thread would free the collected buffers too late.
  if (!isChosen(SWEEPING_FLAG)) setFlagsFromString(`--no-${SWEEPING_FLAG}`)
}

/**
 * Keeps the young generation within 32 MiB. V8 would let it grow further, which
 * takes more memory. Its maximum is fixed at the start, so this stops its growth instead. That
 * happens between turns of the event loop, so a very long turn can overshoot.
 */
export function limitYoungGeneration(): void {
  if (isChosen('semi-space')) return
  let factor = 2
  new PerformanceObserver(() => {
    const young = getHeapSpaceStatistics().find((space) => space.space_name === 'new_space')
    const halfBytes = (young?.space_used_size ?? 0) + (young?.space_available_size ?? 0)
    const wanted = 2 * halfBytes > SEMI_SPACE_BYTES_MAX ? 1 : 2
    if (wanted !== factor) setFlagsFromString(`--semi-space-growth-factor=${wanted}`)
    factor = wanted
  }).observe({ entryTypes: ['gc'] })
}

/**
 * Keeps V8 from allocating the objects of requests in the old generation. It starts to do so when
 * most of them survive a collection, as hundreds of requests in flight do. Each finished request
 * then stays in memory until the next full collection, with everything that it refers to.
 */
export function disablePretenuring(): void {
  if (!isChosen(PRETENURING_FLAG)) setFlagsFromString(`--no-${PRETENURING_FLAG}`)
}

/**
 * Leaves functions to Maglev, the cheap optimizer, until they are very hot. With its default of
 * 3,000 calls, TurboFan takes a quarter of the CPU time of a new node under load.
 */
export function postponeTurboFan(): void {
  if (!isChosen(TURBOFAN_FLAG)) setFlagsFromString(`--${TURBOFAN_FLAG}=${TURBOFAN_CALLS}`)
}

function isChosen(name: string): boolean {
  const flags = [process.env.NODE_OPTIONS, ...process.execArgv].join(' ')
  return flags.replaceAll('_', '-').includes(name)
}
