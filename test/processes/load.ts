import { setTimeout as pause } from 'node:timers/promises'
import { expect } from 'vitest'
import { countLost } from '../../cluster/readback.ts'
import { scaled } from '../scale.ts'
import { put } from '../support/processes/harness.ts'

const WRITERS = 8
/**
 * The pause after a write while the test waits for something else, such as a restart. Without it
 * the writers take all CPU time, and every key has to be read back.
 */
const IDLE_PAUSE_MS = scaled(100, 0)

/** Writes new keys through the given nodes in turn and records the acknowledged writes. */
export class Load {
  readonly acknowledged: string[] = []
  /** Number of writes that failed or have an unknown outcome. */
  unanswered = 0
  readonly #urls: () => readonly string[]
  readonly #name: string
  readonly #writers: Promise<void>[]
  readonly #waiting: { readonly count: number; readonly resolve: () => void }[] = []
  #stopped = false

  constructor(name: string, urls: () => readonly string[]) {
    this.#name = name
    this.#urls = urls
    this.#writers = Array.from({ length: WRITERS }, (_, writer) => this.#write(writer))
  }

  /** Resolves after `count` further writes are acknowledged. */
  waitForWrites(count: number): Promise<void> {
    const target = this.acknowledged.length + count
    return new Promise((resolve) => this.#waiting.push({ count: target, resolve }))
  }

  async stop(): Promise<void> {
    this.#stopped = true
    await Promise.all(this.#writers)
  }

  async #write(writer: number): Promise<void> {
    for (let i = 0; !this.#stopped; i++) {
      const key = `${this.#name}-${writer}-${i}`
      const urls = this.#urls()
      const url = urls[(writer + i) % urls.length] as string
      const status = await put(url, key, `value of ${key}`).then(
        (answer) => answer.status,
        // The node is down, so the outcome is unknown.
        () => 0
      )
      if (status === 200) this.#record(key)
      else this.unanswered++
      if (IDLE_PAUSE_MS > 0 && this.#waiting.length === 0) await pause(IDLE_PAUSE_MS)
    }
  }

  #record(key: string): void {
    this.acknowledged.push(key)
    while (this.#waiting.some(({ count }) => count <= this.acknowledged.length)) {
      const due = this.#waiting.findIndex(({ count }) => count <= this.acknowledged.length)
      this.#waiting.splice(due, 1)[0]?.resolve()
    }
  }

  /** Asserts that every acknowledged write is readable through each of `urls`. */
  async expectAll(urls: readonly string[]): Promise<void> {
    const records = this.acknowledged.map((key) => ({ key, value: `value of ${key}` }))
    let read = 0
    for (const url of urls) expect(await countLost(url, records, () => read++)).toBe(0)
    expect(read).toBe(urls.length * records.length)
  }
}
