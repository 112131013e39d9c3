import { probe } from '../../base/platform/code-probe.ts'
import { spawn } from '../../base/platform/coroutine.ts'
import { errorOf } from '../../base/protocol/errors.ts'
import { resultOf } from '../calls/promises.ts'
import { clusterMapOf, iterateScan } from '../keys/scan.ts'
import type { CallContext } from '../operations/call-context.ts'
import type { StreamEntry, StreamQuery } from '../operations/scans/scan.ts'
import { LogScan } from '../operations/transactions/log-scan.ts'
import type { ReadCheck } from '../operations/transactions/read-checks.ts'
import { mapWithLogReads, readAll } from '../operations/transactions/read-keys.ts'
import type { TransactionRetries } from '../operations/transactions/transaction-retries.ts'
import { nameOfKey, type ReadKey } from '../operations/transactions/transaction-steps.ts'
import type { CallbackWork } from './callback-work.ts'
import type { AttemptSource } from './transaction-attempt.ts'
import { joinChecks, type Rescan, type TransactionScan } from './transaction-scan.ts'

/**
 * What one attempt reads from the cluster. Each key is fetched only once, which is safe because the
 * commit verifies that it has not changed.
 */
export class ClusterSource implements AttemptSource {
  readonly readSet = new Map<string, ReadKey>()
  readonly #retryLoop: TransactionRetries
  readonly #controller: AbortController
  /** For each key, the read that adds it to `readSet`. */
  readonly #requests = new Map<string, Promise<void>>()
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
    const names = keys.map(nameOfKey)
    const unread = new Map<string, Uint8Array>()
    for (const [i, name] of names.entries()) {
      if (this.#requests.has(name) || this.readSet.has(name)) continue
      const handedOver = this.#retryLoop.takeHandedOver(keys[i] as Uint8Array)
      if (handedOver === undefined) unread.set(name, keys[i] as Uint8Array)
      else this.readSet.set(name, handedOver)
    }
    if (unread.size > 0) {
      const request = this.#fetch([...unread.values()], work)
      for (const name of unread.keys()) this.#requests.set(name, request)
    }
    await Promise.all(new Set(names.map((name) => this.#requests.get(name))))
    return names.map((name) => this.readSet.get(name)?.record)
  }

  async *scan(query: StreamQuery, scan: TransactionScan): AsyncGenerator<StreamEntry> {
    const loop = this.#retryLoop
    await resultOf(loop.beforeScan(scan))
    const { map } = this.context
    if (this.#scansByLog) scan.byLog ??= map && new LogScan(loop, map)
    yield* this.#entriesOf(query, scan)
  }

  /**
   * Scans again what an attempt has scanned, for leaders that no longer know what has happened
   * since. Resolves with checks that have new stamps, or with undefined if it finds a difference.
   */
  async rescan(scans: readonly TransactionScan[]): Promise<readonly ReadCheck[] | undefined> {
    probe('transactions: a transaction scans again for new stamps')
    const read: Rescan = (query, scan) => {
      scan.byLog ??= new LogScan(this.#retryLoop, clusterMapOf(this.context), 'partition')
      return this.#entriesOf(query, scan)
    }
    return joinChecks(await Promise.all(scans.flatMap((scan) => scan.repeat(read))))
  }

  #entriesOf(query: StreamQuery, { byLog }: TransactionScan): AsyncGenerator<StreamEntry> {
    const { context, signal } = this
    const loop = this.#retryLoop
    const { timeoutMs } = loop.options
    const deadline = context.clock.monotonic() + loop.remainingMs
    const options = { timeoutMs, deadline, signal, decode: (entry: StreamEntry) => entry }
    return iterateScan(byLog?.context ?? context, { ...query, holder: loop.holder }, options)
  }

  #fetch(keys: readonly Uint8Array[], work: CallbackWork): Promise<void> {
    return new Promise((resolve, reject) => {
      work.beginRead()
      spawn(readAll(this.#retryLoop, { keys, consistency: 'strong' }), (read) => {
        if (read.ok) {
          for (const [name, seen] of read.reads) this.readSet.set(name, seen)
          resolve()
          return work.endRead()
        }
        const error = this.signal.aborted ? this.signal.reason : errorOf(read.failure)
        reject(error)
        work.endRead(error)
      })
    })
  }
}
