import type { Clock } from './clock.ts'
import { Semaphore, type Slot } from './semaphore.ts'

interface Queue {
  readonly slots: Semaphore
  succeededAt: number
}

/** Runs a limited number of asynchronous tasks at a time for each name, in order of arrival. */
export class TaskQueues {
  readonly #concurrency: number
  readonly #clock: Clock
  readonly #queues = new Map<string, Queue>()

  constructor(concurrency: number, clock: Clock) {
    this.#concurrency = concurrency
    this.#clock = clock
  }

  /**
   * Queues `task`, and passes it the time that it waited since another task last succeeded
   * (`stalledMs`). If `signal` aborts during the wait, rejects with the signal's reason.
   */
  async run<T>(
    name: string,
    task: (stalledMs: number) => Promise<T>,
    signal?: AbortSignal
  ): Promise<T> {
    signal?.throwIfAborted()
    const queue = this.#queues.get(name) ?? {
      slots: new Semaphore(this.#concurrency),
      succeededAt: 0
    }
    this.#queues.set(name, queue)
    const granted = Promise.withResolvers<void>()
    const abort = (): void => granted.reject(signal?.reason)
    const slot = queue.slots.acquire(granted.resolve) as Slot
    try {
      let stalledMs = 0
      if (slot.state === 'queued') {
        const queuedAt = this.#clock.monotonic()
        signal?.addEventListener('abort', abort)
        await granted.promise
        stalledMs = this.#clock.monotonic() - Math.max(queuedAt, queue.succeededAt)
      }
      const result = await task(stalledMs)
      queue.succeededAt = this.#clock.monotonic()
      return result
    } finally {
      signal?.removeEventListener('abort', abort)
      queue.slots.leave(slot)
      if (queue.slots.holders === 0) this.#queues.delete(name)
    }
  }
}
