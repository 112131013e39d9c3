import { setTimeout as pause } from 'node:timers/promises'
import type * as ClientModule from '../../../src/client/index.ts'

const WRITERS = 4
/** Generous, because no call may time out during an update, even on a busy machine. */
const CALL_MS_MAX = 60_000

/** Continuously runs puts, increments and transfers through a client, and records any failure. */
export class ClientLoad {
  readonly failures: unknown[] = []
  calls = 0
  slowestMs = 0
  readonly #written: string[] = []
  #transfers = 0
  readonly #kv: ClientModule.KeyMesh
  readonly #writers: Promise<void>[]
  readonly #idlePauseMs: number
  #waiters = 0
  #isDone = false

  private constructor(kv: ClientModule.KeyMesh, idlePauseMs: number) {
    this.#kv = kv
    this.#idlePauseMs = idlePauseMs
    this.#writers = Array.from({ length: WRITERS }, (_, writer) => this.#write(writer))
  }

  /** Outside `waitForCalls`, each writer pauses for `idlePauseMs` after its three calls. */
  static async start(
    client: string,
    seeds: readonly string[],
    idlePauseMs = 0
  ): Promise<ClientLoad> {
    const { connect } = (await import(client)) as typeof ClientModule
    return new ClientLoad(await connect({ seeds, timeout: CALL_MS_MAX }), idlePauseMs)
  }

  /** Waits until `count` further calls have completed. */
  async waitForCalls(count: number): Promise<void> {
    const target = this.calls + count
    this.#waiters++
    while (this.calls < target) await pause(10)
    this.#waiters--
  }

  async stop(): Promise<void> {
    this.#isDone = true
    await Promise.all(this.#writers)
    await this.#kv.close()
  }

  /**
   * Reads with the client in `module` and lists the values that differ from the acknowledged ones.
   */
  async lost(module: string, seeds: readonly string[]): Promise<string[]> {
    const { connect } = (await import(module)) as typeof ClientModule
    const kv = await connect({ seeds, timeout: CALL_MS_MAX })
    const lost: string[] = []
    for (const key of this.#written) {
      const value = await kv.get(key)
      if (value !== `of ${key}`) lost.push(`${key}: ${JSON.stringify(value)}`)
    }
    const sums = { from: -this.#transfers, to: this.#transfers, count: this.#written.length }
    for (const [key, sum] of Object.entries(sums)) {
      const value = await kv.get(key)
      if (value !== sum) lost.push(`${key} is ${value}; expected ${sum}`)
    }
    await kv.close()
    return lost
  }

  async #write(writer: number): Promise<void> {
    for (let i = 0; !this.#isDone; i++) {
      const key = `${writer}-${i}`
      const ok = await this.#call(() => this.#kv.put(key, `of ${key}`))
      const counted = ok && (await this.#call(() => this.#kv.increment('count')))
      if (counted) this.#written.push(key)
      const moved = await this.#call(() =>
        this.#kv.batch([
          { increment: 'from', by: -1 },
          { increment: 'to', by: 1 }
        ])
      )
      if (moved) this.#transfers++
      if (this.#idlePauseMs > 0 && this.#waiters === 0) await pause(this.#idlePauseMs)
    }
  }

  async #call(run: () => Promise<unknown>): Promise<boolean> {
    const startedAt = performance.now()
    try {
      await run()
      return true
    } catch (error) {
      this.failures.push(error)
      return false
    } finally {
      this.calls++
      this.slowestMs = Math.max(this.slowestMs, performance.now() - startedAt)
    }
  }
}
