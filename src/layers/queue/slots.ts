import type { Runtime } from '../../client/api/api.ts'

/** Jobs are claimed ahead only while the handlers take less than this on average. */
const SHORT_HANDLER_MS = 200
/** A job that was claimed ahead waits this long for a slot, and is then left to other workers. */
const WAIT_MS_MAX = 500
/** The weight of the latest handler in the average. */
const SMOOTHING = 1 / 8

/**
 * Limits the handlers of one worker. A claim takes two writes, which would leave short handlers
 * idle for much of the time. So each slot may have its next job claimed while it is still busy.
 */
export class Slots {
  readonly #count: number
  readonly #runtime: Runtime
  readonly #waiters = new Set<(isGranted: boolean) => void>()
  #busy = 0
  #averageMs: number | undefined
  #isClosed = false
  /** Set while one job waits for all slots, or has them. */
  #drained: PromiseWithResolvers<void> | undefined

  constructor(count: number, runtime: Runtime) {
    this.#count = count
    this.#runtime = runtime
  }

  /** How many jobs should be running or on their way to a slot. */
  get capacity(): number {
    if (this.isExclusive) return 0
    const isShort = this.#averageMs !== undefined && this.#averageMs < SHORT_HANDLER_MS
    return isShort ? 2 * this.#count : this.#count
  }

  get isExclusive(): boolean {
    return this.#drained !== undefined
  }

  tryAcquire(): boolean {
    if (this.#busy === this.#count || this.#isClosed || this.isExclusive) return false
    this.#busy++
    return true
  }

  /** Resolves with false if no slot becomes free in time. */
  acquire(): Promise<boolean> {
    if (this.#isClosed || this.isExclusive) return Promise.resolve(false)
    if (this.tryAcquire()) return Promise.resolve(true)
    return new Promise((resolve) => {
      const end = (isGranted: boolean): void => {
        cancel()
        this.#waiters.delete(end)
        resolve(isGranted)
      }
      const cancel = this.#runtime.after(WAIT_MS_MAX, () => {
        this.#averageMs = undefined
        end(false)
      })
      this.#waiters.add(end)
    })
  }

  release(): void {
    const [next] = this.#waiters
    if (next === undefined) this.#busy--
    else next(true)
    if (this.#busy === 0) this.#drained?.resolve()
  }

  /** Waits for all slots and calls `run`, unless they are closed first. Calls must not overlap. */
  async runExclusive(run: () => Promise<void>): Promise<void> {
    this.#drained = Promise.withResolvers()
    for (const end of this.#waiters) end(false)
    try {
      if (this.#busy > 0 && !this.#isClosed) await this.#drained.promise
      if (!this.#isClosed) await run()
    } finally {
      this.#drained = undefined
    }
  }

  recordHandler(ms: number): void {
    const average = this.#averageMs ?? ms
    this.#averageMs = average + SMOOTHING * (ms - average)
  }

  close(): void {
    this.#isClosed = true
    this.#drained?.resolve()
    for (const end of this.#waiters) end(false)
  }
}
