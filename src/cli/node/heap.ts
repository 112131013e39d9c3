import process from 'node:process'
import { setFlagsFromString } from 'node:v8'

const GROWTH_FLAG = 'heap-growing-percent'
const PRETENURING_FLAG = 'allocation-site-pretenuring'
const SIZE_FLAG = 'optimize-for-size'
const SMALL_MEMORY_BYTES = 768 * 1024 ** 2
/** With less memory, V8's own limit is kept. */
const MEMORY_BYTES_MIN = 1024 ** 3

/**
 * Lets the heap double between two full garbage collections. V8 may allow the small heap of a node
 * as little as 8 MiB of growth. That is less than the young generation, so under load one full
 * collection can follow another, at about 100 ms of CPU time each.
 */
export function letHeapDouble(memoryBytes: number): void {
  if (!isChosen(GROWTH_FLAG) && memoryBytes >= MEMORY_BYTES_MIN)
    setFlagsFromString(`--${GROWTH_FLAG}=100`)
}

/**
 * Makes V8 collect earlier in a process with little memory. While it sends large replies, the heap
 * then takes about 50 MiB instead of 110.
 */
export function keepHeapSmall(memoryBytes: number): void {
  if (!isChosen(SIZE_FLAG) && memoryBytes < SMALL_MEMORY_BYTES) setFlagsFromString(`--${SIZE_FLAG}`)
}

/**
 * Keeps V8 from allocating the objects of requests in the old generation. It starts to do so when
 * most of them survive a collection, as hundreds of requests in flight do. Each finished request
 * then stays in memory until the next full collection, with everything that it refers to.
 */
export function disablePretenuring(): void {
  if (!isChosen(PRETENURING_FLAG)) setFlagsFromString(`--no-${PRETENURING_FLAG}`)
}

function isChosen(name: string): boolean {
  return process.execArgv.some((flag) => flag.replaceAll('_', '-').includes(name))
}
