import process from 'node:process'
import { Semaphore, type Slot } from '../../base/platform/semaphore.ts'
import { SETTLE_MS, TICK_MS } from '../../base/protocol/timing.ts'

// The page cache and the thread pool belong to the process, so all its nodes share this state.

/** A read from the page cache is faster, unless the process was not running. */
const SLOW_READ_MS = TICK_MS / 1_000
/** The threads that reads leave free: for a sync of the log, a flush and a compaction. */
const RESERVED_THREADS = 3
const DEFAULT_THREADS = 4

let threads: Semaphore | undefined
let deviceReads = countDeviceReads()
let checkedAt = 0
let coldUntil = 0

function countDeviceReads(): number {
  const { fsRead, majorPageFault } = process.resourceUsage()
  return fsRead + majorPageFault
}

function checkDevice(now: number): void {
  const count = countDeviceReads()
  if (count > deviceReads) coldUntil = now + SETTLE_MS
  deviceReads = count
  checkedAt = now
}

/** Call after a read on the main thread, with `performance.now()` from before it. */
export function onBlockingRead(startedAt: number): void {
  const now = performance.now()
  if (now - startedAt >= SLOW_READ_MS && now >= coldUntil) checkDevice(now)
}

/** Whether the process has lately read from a device, because data was not in the page cache. */
export function isCold(): boolean {
  const now = performance.now()
  if (now - checkedAt >= TICK_MS) checkDevice(now)
  return now < coldUntil
}

/** Starts a read of the thread pool once it cannot delay a sync. `read` must call `done`. */
export function inReadThread(read: (done: () => void) => void): void {
  const poolSize = Number(process.env.UV_THREADPOOL_SIZE) || DEFAULT_THREADS
  threads ??= new Semaphore(Math.max(1, poolSize - RESERVED_THREADS))
  const pool = threads
  const start = (): void => read(() => pool.leave(slot))
  const slot = pool.acquire(start) as Slot
  if (slot.state === 'granted') start()
}

/** The same for a read that returns a promise. */
export function awaitInReadThread<T>(read: () => Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    inReadThread((done) => void read().finally(done).then(resolve, reject))
  })
}
