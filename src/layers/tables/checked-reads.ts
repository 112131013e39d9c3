import { NO_BYTES } from '../../base/protocol/bytes.ts'
import type { CallOptions, Key } from '../../client/api/key-api.ts'
import { type ClientInternals, internalsOf } from '../../client/calls/internals.ts'
import { runOperation } from '../../client/calls/promises.ts'
import { fullKeyOf, iterateScan, partitionCount, scanTarget } from '../../client/keys/scan.ts'
import type { StreamEntry, StreamQuery } from '../../client/operations/scans/scan.ts'
import { LogScan } from '../../client/operations/transactions/log-scan.ts'
import { checkSnapshot } from '../../client/operations/transactions/read-checks.ts'
import { mapWithLogReads } from '../../client/operations/transactions/read-keys.ts'
import { TransactionRetries } from '../../client/operations/transactions/transaction-retries.ts'
import type { ReadKey, ReadSet } from '../../client/operations/transactions/transaction-steps.ts'
import { PendingWrites } from '../../client/transactions/pending-writes.ts'
import { joinChecks, TransactionScan } from '../../client/transactions/transaction-scan.ts'
import { readEntries } from './batched-reads.ts'
import type { Store } from './catalogue.ts'
import { BATCH_ROWS, type QueryReader, type Reader, readerOf, type ShardRange } from './reader.ts'

/** A query has scanned more keys than its `CheckedReads` may remember. */
export class TooManyKeys extends Error {}

/**
 * Strong reads that can tell afterwards whether they show one moment. The leaders check them as
 * they do for a read-only transaction. But these reads have no limit of size, keep no values, and
 * never make a writer wait.
 */
export class CheckedReads implements QueryReader {
  readonly batchRowsMax = BATCH_ROWS.max
  /** How many keys have been scanned or fetched. */
  keyCount = 0
  readonly #client: ClientInternals<Uint8Array>
  readonly #plain: Reader
  readonly #options: CallOptions
  readonly #keysMax: number
  readonly #loop: TransactionRetries
  readonly #scans: TransactionScan[] = []
  readonly #keys = new Map<string, ReadKey>()
  /** The revisions of the descriptor and of shard versions, which say if an index is complete. */
  readonly #metadata = new Map<Key, number | undefined>()
  #pages = 0
  /** Whether a key that was fetched twice has changed in between. */
  #hasChanged = false

  constructor(store: Store, options: CallOptions, keysMax: number) {
    this.#client = internalsOf(store, 'openTables()')
    this.#plain = readerOf(store, options)
    this.#options = options
    this.#keysMax = keysMax
    const { context, timeoutMs } = this.#client
    this.#loop = new TransactionRetries(context, { timeoutMs: options.timeout ?? timeoutMs })
  }

  async getEntry(key: Key) {
    const entry = await this.#plain.getEntry(key)
    if (!this.#metadata.has(key)) this.#metadata.set(key, entry?.revision)
    return entry
  }

  getEntries(keys: readonly Key[]) {
    return readEntries(this.#client, keys, this.#options, (reads) => this.#remember(reads))
  }

  scan(range: ShardRange, keysOnly = false) {
    const { context, namespace } = this.#client
    const { limit, reverse = false } = range
    const partitions = partitionCount(context)
    const target = scanTarget(namespace, range, partitions)
    const onRead = (groups: readonly unknown[]): void => {
      this.#pages += groups.length
      this.#restartTimeout()
    }
    const query = { ...target, limit, reverse, keysOnly, consistency: 'strong', onRead } as const
    const scan = new TransactionScan(query, new PendingWrites(), partitions)
    const map = mapWithLogReads(context)
    scan.byLog = map && new LogScan(this.#loop, map)
    this.#scans.push(scan)
    const { timeoutMs } = this.#loop.options
    const options = { timeoutMs, signal: this.#options.signal, decode: (one: StreamEntry) => one }
    const read = (stored: StreamQuery) =>
      iterateScan(scan.byLog?.context ?? context, stored, options)
    const onAdvance = (keys: number): void => {
      this.#restartTimeout()
      this.keyCount += keys
      if (this.keyCount > this.#keysMax) throw new TooManyKeys()
    }
    const decode = (entry: StreamEntry) =>
      namespace.decoderForStored(fullKeyOf(entry)).lazyEntry<Uint8Array>(entry)
    return scan.entries({ read, onAdvance }, decode)
  }

  scanKeys(range: ShardRange) {
    return this.scan(range, true)
  }

  /** Resolves with false if a key has changed, or if the leaders cannot rule that out. */
  async areOfOneMoment(): Promise<boolean> {
    if (this.#hasChanged) return false
    if (this.#pages + this.#keys.size <= 1) return true
    this.#restartTimeout()
    const scanned = joinChecks(this.#scans.map((scan) => scan.checks()))
    if (scanned === undefined) return false
    const check = checkSnapshot(this.#loop, { keys: this.#keys, scanned })
    const verdicts = await Promise.all([
      runOperation(check, this.#options.signal).then(({ verdict }) => verdict === 'current'),
      ...Array.from(this.#metadata, async ([key, revision]) => {
        return (await this.#plain.getEntry(key))?.revision === revision
      })
    ])
    return verdicts.every(Boolean)
  }

  #remember(reads: ReadSet): void {
    this.keyCount += reads.size
    for (const [name, read] of reads) {
      const record = read.record && { revision: read.record.revision, value: NO_BYTES }
      const first = this.#keys.get(name)
      if (first === undefined) this.#keys.set(name, { ...read, record })
      else this.#hasChanged ||= first.record?.revision !== record?.revision
    }
  }

  /** As in a plain scan, the timeout is for each request. */
  #restartTimeout(): void {
    this.#loop.extend(this.#loop.options.timeoutMs - this.#loop.remainingMs)
  }
}
