import type { Clock } from './clock.ts'

interface Queue {
  running: number
  readonly waiting: Set<() => void>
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
    const queue = this.#queues.get(name) ?? { running: 0, waiting: new Set(), succeededAt: 0 }
    this.#queues.set(name, queue)
    let stalledMs = 0
    if (queue.running < this.#concurrency) queue.running++
    else {
      const queuedAt = this.#clock.monotonic()
      await waitIn(queue, signal)
      stalledMs = this.#clock.monotonic() - Math.max(queuedAt, queue.succeededAt)
    }
    try {
      const result = await task(stalledMs)
      queue.succeededAt = this.#clock.monotonic()
      return result
    } finally {
      const [startNext] = queue.waiting
      if (startNext !== undefined) startNext()
      else if (--queue.running === 0) this.#queues.delete(name)
    }
  }
}

function waitIn({ waiting }: Queue, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve, reject) => {
    const start = (): void => {
      waiting.delete(start)
      signal?.removeEventListener('abort', abort)
      resolve()
    }
    const abort = (): void => {
      waiting.delete(start)
      reject(signal?.reason)
    }
    waiting.add(start)
    signal?.addEventListener('abort', abort, { once: true })
  })
}
