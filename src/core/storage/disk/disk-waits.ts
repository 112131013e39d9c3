import process from 'node:process'
import { coreWaitMs } from '../../../base/platform/process-usage.ts'
import { Semaphore, type Slot } from '../../../base/platform/semaphore.ts'
import { ColdDetector } from './cold-detector.ts'

// The page cache and the thread pool belong to the process, so all its nodes share this state.

/** The threads that reads leave free: for a sync of the log, a flush and a compaction. */
const RESERVED_THREADS = 3
const DEFAULT_THREADS = 4

let threads: Semaphore | undefined
const detector = new ColdDetector(() => {
  const { fsRead, majorPageFault } = process.resourceUsage()
  return fsRead + majorPageFault
}, coreWaitMs)
const now = (): number => performance.now()

/** Call after a read on the main thread, with `performance.now()` from before it. */
export const onBlockingRead = (startedAt: number): void => detector.onBlockingRead(startedAt, now())

/** Whether so many reads miss the page cache that they should be prefetched. */
export const isCold = (): boolean => detector.isCold(now)

/** Has a slot for each thread of the pool that reads may use. */
export function createReadSlots(): Semaphore {
  const poolSize = Number(process.env.UV_THREADPOOL_SIZE) || DEFAULT_THREADS
  return new Semaphore(Math.max(1, poolSize - RESERVED_THREADS))
}

function readThreads(): Semaphore {
  threads ??= createReadSlots()
  return threads
}

/** Starts `work` once it has a slot, which it keeps until it calls `leave`. */
export function inSlot(slots: Semaphore, work: (leave: () => void) => void): void {
  const start = (): void => work(() => slots.leave(slot))
  const slot = slots.acquire(start) as Slot
  if (slot.state === 'granted') start()
}

export function awaitInSlot<T>(slots: Semaphore, read: () => Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    inSlot(slots, (done) => void read().finally(done).then(resolve, reject))
  })
}

/** Starts a read of the thread pool once it cannot delay a sync. `read` must call `done`. */
export const inReadThread = (read: (done: () => void) => void): void => inSlot(readThreads(), read)

/** The same for a read that returns a promise. */
export const awaitInReadThread = <T>(read: () => Promise<T>): Promise<T> =>
  awaitInSlot(readThreads(), read)
