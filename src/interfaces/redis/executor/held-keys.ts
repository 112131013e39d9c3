import type { Timers } from '../../../base/platform/clock.ts'
import type { Random } from '../../../base/platform/random.ts'
import type { Failure } from '../../../base/protocol/errors.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import { type BackOffPolicy, backOff } from '../../../client/routing/calls/retry.ts'

const BACK_OFF: BackOffPolicy = { firstMs: 1, maxMs: 64, jitter: 'full' }
/** Later calls begin another wait, so that each has most of its timeout. */
const JOIN_MS_MAX = 500

type Done = (failed: Failure | undefined) => void

interface HeldKeysDeps {
  readonly timers: Timers
  readonly random: Random
  /** Waits until no transaction has a pending write to the key, but does not wait for locks. */
  fetch(storedKey: ByteString, done: Done): void
}

/**
 * The calls of one node that wait for keys which transactions hold. The calls for one key share one
 * fetch and resume together, so they also share their next request.
 */
export class HeldKeys {
  readonly #deps: HeldKeysDeps
  readonly #waiting = new Map<ByteString, Done[]>()

  constructor(deps: HeldKeysDeps) {
    this.#deps = deps
  }

  /** Calls `done` when the key may be free. `retries` counts the call's earlier waits. */
  wait(storedKey: ByteString, retries: number, done: Done): void {
    const waiting = this.#waiting.getOrInsert(storedKey, [])
    if (waiting.push(done) > 1) return
    const { timers, random } = this.#deps
    const close = (): void => {
      if (this.#waiting.get(storedKey) === waiting) this.#waiting.delete(storedKey)
    }
    const stopTimer = timers.after(JOIN_MS_MAX, close)
    const fetch = (): void =>
      this.#deps.fetch(storedKey, (failed) => {
        stopTimer()
        close()
        for (const resume of waiting) resume(failed)
      })
    if (retries === 0) fetch()
    else timers.after(backOff(retries, random, BACK_OFF), fetch)
  }
}
