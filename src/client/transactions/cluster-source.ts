import { spawn } from '../../base/platform/coroutine.ts'
import { errorOf } from '../../base/protocol/errors.ts'
import { resultOf } from '../calls/promises.ts'
import { iterateScan } from '../keys/scan.ts'
import type { CallContext } from '../operations/call-context.ts'
import type { StreamEntry, StreamQuery } from '../operations/scans/scan.ts'
import { LogScan } from '../operations/transactions/log-scan.ts'
import { mapWithLogReads, readAll } from '../operations/transactions/read-keys.ts'
import type { TransactionRetries } from '../operations/transactions/transaction-retries.ts'
import {
  distinct,
  nameOfKey,
  type ReadKey,
  type ReadSet
} from '../operations/transactions/transaction-steps.ts'
import type { CallbackWork } from './callback-work.ts'
import type { AttemptSource } from './transaction-attempt.ts'
import type { TransactionScan } from './transaction-scan.ts'

/**
 * What one attempt reads from the cluster. Each key is fetched only once, which is safe because the
 * commit verifies that it has not changed.
 */
export class ClusterSource implements AttemptSource {
  readonly readSet = new Map<string, ReadKey>()
  readonly #retryLoop: TransactionRetries
  readonly #controller: AbortController
  readonly #reads = new Map<string, Promise<ReadKey>>()
  /** It ignores a later upgrade, because no stamp would cover the pages that a scan has by then. */
  readonly #scansByLog: boolean

  constructor(retryLoop: TransactionRetries, controller: AbortController) {
    this.#retryLoop = retryLoop
    this.#controller = controller
    this.#scansByLog = mapWithLogReads(retryLoop.context) !== undefined
  }

  get context(): CallContext {
    return this.#retryLoop.context
  }

  /** A controller creates its signal on first use, which most transactions save. */
  get signal(): AbortSignal {
    return this.#controller.signal
  }

  async read(keys: readonly Uint8Array[], work: CallbackWork) {
    const unread = distinct(keys).filter((key) => !this.#reads.has(nameOfKey(key)))
    this.#startReads(
      unread.filter((key) => !this.#readHandedOver(key)),
      work
    )
    const seen = await Promise.all(keys.map((key) => this.#reads.get(nameOfKey(key))))
    return seen.map((read) => read?.record)
  }

  async *scan(query: StreamQuery, scan: TransactionScan): AsyncGenerator<StreamEntry> {
    const { context, signal } = this
    const loop = this.#retryLoop
    const { timeoutMs } = loop.options
    const deadline = context.clock.monotonic() + loop.remainingMs
    await resultOf(loop.beforeScan(scan))
    if (this.#scansByLog) scan.byLog ??= context.map && new LogScan(loop, context.map)
    const stored = { ...query, holder: loop.holder }
    const options = { timeoutMs, deadline, signal, decode: (entry: StreamEntry) => entry }
    yield* iterateScan(scan.byLog?.context ?? context, stored, options)
  }

  #readHandedOver(key: Uint8Array): boolean {
    const read = this.#retryLoop.takeHandedOver(key)
    if (read === undefined) return false
    const name = nameOfKey(key)
    this.readSet.set(name, read)
    this.#reads.set(name, Promise.resolve(read))
    return true
  }

  #startReads(keys: readonly Uint8Array[], work: CallbackWork): void {
    if (keys.length === 0) return
    const all = new Promise<ReadSet>((resolve, reject) => {
      work.beginRead()
      spawn(readAll(this.#retryLoop, { keys, consistency: 'strong' }), (read) => {
        if (read.ok) {
          for (const [name, seen] of read.reads) this.readSet.set(name, seen)
          resolve(read.reads)
          return work.endRead()
        }
        const error = this.signal.aborted ? this.signal.reason : errorOf(read.failure)
        reject(error)
        work.endRead(error)
      })
    })
    for (const name of keys.map(nameOfKey)) {
      const read = all.then((reads) => reads.get(name) as ReadKey)
      this.#reads.set(name, read)
    }
  }
}
