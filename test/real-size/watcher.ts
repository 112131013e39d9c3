import { errorCode } from '../../src/base/platform/errors.ts'
import { ABSENT, Anomaly, describe } from './model.ts'
import { waitUntil } from './wait-until.ts'
import type { WorkloadContext } from './workloads/workload.ts'

/** Checks that a watch delivers every write below a prefix once, and those of a key in order. */
export class Watcher {
  readonly #context: WorkloadContext
  readonly #prefix: string
  readonly #startedAt: number
  readonly #abort = new AbortController()
  /** By key, the number of events so far. */
  readonly #delivered = new Map<string, number>()
  /** Restarts, snapshots and slow readers may end a watch with `compacted`. */
  #isCompacted = false
  events = 0
  /** Rejects at the first wrong event. */
  readonly done: Promise<void>
  /** Nobody may write below the prefix until this resolves. */
  readonly started: Promise<unknown>

  constructor(context: WorkloadContext, prefix: string) {
    this.#context = context
    this.#prefix = prefix
    this.#startedAt = context.model.now()
    const changes = context.kv.watch({ prefix, signal: this.#abort.signal })
    this.started = changes.next()
    this.done = this.started.then(async () => {
      try {
        for await (const change of changes) {
          if (change.type === 'progress') continue
          this.#check(change.key, change.type === 'put' ? change.value : undefined)
        }
      } catch (error) {
        if (errorCode(error) === 'compacted') this.#isCompacted = true
        else if (error !== this.#abort.signal.reason) throw error
      }
    })
  }

  /** Call after the last write. Waits for all events, and returns false if the history was lost. */
  async finish(): Promise<boolean> {
    const { model } = this.#context
    await waitUntil(() => {
      if (this.#isCompacted) return undefined
      for (const key of model.names) {
        if (key.startsWith(this.#prefix) && this.#nextState(key) !== undefined) {
          return `a watch has not delivered all writes of ${key}`
        }
      }
      return undefined
    })
    this.#abort.abort()
    await this.done
    return !this.#isCompacted
  }

  #check(key: string, value: Uint8Array | undefined): void {
    const state = this.#context.content.stateOf(key, value)
    const expected = this.#nextState(key)
    if (expected === undefined) {
      const write = state === ABSENT ? 'the deletion' : `version ${state}`
      throw new Anomaly(`a watch delivered ${write} of ${key}, although no write was outstanding`)
    }
    if (state !== expected) throw new Anomaly(`a watch: ${describe(key, state, [expected])}`)
    this.#delivered.set(key, (this.#delivered.get(key) ?? 0) + 1)
    this.events++
  }

  #nextState(key: string): string | undefined {
    return this.#context.model.writesSince(key, this.#startedAt)[this.#delivered.get(key) ?? 0]
  }
}
