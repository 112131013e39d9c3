import { setTimeout as wait } from 'node:timers/promises'
import { expect, onTestFinished } from 'vitest'

const PACE_MS = 10
const PROGRESS = 10

/**
 * Performs one operation after another, each with a new key, and records which were acknowledged.
 */
export class Load {
  readonly acknowledged: string[] = []
  readonly failed: string[] = []
  readonly #name: string
  readonly #stopped: Promise<void>
  #isRunning = true
  #lastError: unknown

  constructor(name: string, write: (key: string) => Promise<unknown>) {
    this.#name = name
    this.#stopped = this.#run(write)
    onTestFinished(() => void this.stop())
  }

  /** Waits until some more operations have been acknowledged. */
  async progress(): Promise<void> {
    const target = this.acknowledged.length + PROGRESS
    const state = () => this.acknowledged.length >= target || `last error: ${this.#lastError}`
    await expect.poll(state, { message: this.#name, timeout: 60_000 }).toBe(true)
  }

  stop(): Promise<void> {
    this.#isRunning = false
    return this.#stopped
  }

  async #run(write: (key: string) => Promise<unknown>): Promise<void> {
    for (let count = 0; this.#isRunning; count++) {
      const key = `${this.#name}-${count}`
      try {
        await write(key)
        this.acknowledged.push(key)
      } catch (error) {
        this.failed.push(key)
        this.#lastError = error
      }
      await wait(PACE_MS)
    }
  }
}
