import { errorOf, failure } from '../../base/protocol/errors.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { checkSignal, checkTimeout } from '../../client/calls/arguments.ts'
import type { ClientInternals } from '../../client/calls/internals.ts'
import { isTemporary } from '../../client/calls/promises.ts'
import { awaitMap } from '../../client/keys/scan.ts'
import { outsideTransactions } from '../../client/operations/callback-context.ts'

type Client = Pick<ClientInternals<unknown>, 'context' | 'timeoutMs'>

const RETRY_DELAY_MS = 250

/** Opens the tables of `bindTables`. Concurrent calls share an attempt, and no failure is kept. */
export class Opening {
  #isDone = false
  readonly #client: Client
  readonly #open: () => Promise<void>
  #attempt: Promise<void> | undefined

  constructor(client: Client, open: () => Promise<void>) {
    this.#client = client
    this.#open = open
  }

  /** `signal` and `timeout` end only this wait, because other calls may share the attempt. */
  async wait(options: CallOptions): Promise<void> {
    if (this.#isDone) return
    const { context, timeoutMs } = this.#client
    const [signal, timeout] = [checkSignal(options.signal), checkTimeout(options.timeout)]
    const deadline = context.clock.monotonic() + (timeout ?? timeoutMs)
    const remainingMs = (): number => Math.max(0, deadline - context.clock.monotonic())
    await awaitMap(context, { signal, timeoutMs: timeout ?? timeoutMs })
    while (!this.#isDone) {
      try {
        // The default timeout would not allow for building an index.
        await this.#join(signal, timeout && remainingMs())
      } catch (error) {
        if (!isTemporary(error) || remainingMs() <= RETRY_DELAY_MS) throw error
        await new Promise<void>((resolve) => context.timers.after(RETRY_DELAY_MS, resolve))
      }
    }
  }

  async #join(signal: AbortSignal | undefined, timeoutMs: number | undefined): Promise<void> {
    signal?.throwIfAborted()
    const { promise, reject } = Promise.withResolvers<never>()
    const abort = (): void => reject(signal?.reason)
    const expire = (): void =>
      reject(errorOf(failure('timeout', 'the tables are still being opened; retry later')))
    const stopTimer =
      timeoutMs === undefined ? undefined : this.#client.context.timers.after(timeoutMs, expire)
    signal?.addEventListener('abort', abort)
    try {
      this.#attempt ??= outsideTransactions(() => this.#run())
      await Promise.race([promise, this.#attempt])
    } finally {
      stopTimer?.()
      signal?.removeEventListener('abort', abort)
    }
  }

  async #run(): Promise<void> {
    try {
      await this.#open()
      this.#isDone = true
    } finally {
      this.#attempt = undefined
    }
  }
}
