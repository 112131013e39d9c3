import { NO_BYTES } from '../../base/protocol/bytes.ts'
import type { AbortReason } from '../../base/protocol/commands/result.ts'
import { isDigestRange } from '../../base/protocol/commit/transaction.ts'
import { failure, type OrFailure } from '../../base/protocol/errors.ts'
import type { CallOptions, Key } from '../../client/api/key-api.ts'
import { type ClientInternals, internalsOf } from '../../client/calls/internals.ts'
import { Namespace } from '../../client/calls/namespace.ts'
import { toPromise } from '../../client/calls/promises.ts'
import { fullKeyOf, iterateScan, partitionCount, scanTarget } from '../../client/keys/scan.ts'
import type { CallContext } from '../../client/operations/call-context.ts'
import type { StreamEntry, StreamQuery } from '../../client/operations/scans/scan.ts'
import { toReadSet } from '../../client/operations/transactions/consistent-get.ts'
import {
  type ScannedRange,
  verifyRanges
} from '../../client/operations/transactions/range-verification.ts'
import { isUnchanged } from '../../client/operations/transactions/read-checks.ts'
import type { ReadKey } from '../../client/operations/transactions/transaction-steps.ts'
import type { CallOf, CallOperation, CallOutcome } from '../../client/routing/calls/types.ts'
import { PendingWrites } from '../../client/transactions/pending-writes.ts'
import { TransactionScan } from '../../client/transactions/transaction-scan.ts'
import { readEntries } from './batched-reads.ts'
import type { Store } from './catalogue.ts'
import {
  BATCH_ROWS,
  inBatches,
  type QueryReader,
  type Reader,
  readerOf,
  type ShardRange
} from './reader.ts'

type Client = ClientInternals<Uint8Array>

/** A query has scanned more keys than its `VerifiedReads` may remember. */
export class TooManyKeys extends Error {}

/**
 * Strong reads that can tell afterwards whether they show one moment. As in a read-only
 * transaction, they do if a second round finds no change. But they have no limit of size, fetch
 * rows in batches, and never make a writer wait.
 *
 * One request is atomic. If the last one was sent after all other replies had arrived, its moment
 * lies between the two rounds, and so it is not repeated.
 */
export class VerifiedReads implements QueryReader {
  readonly batchRowsMax = BATCH_ROWS.max
  /** How many keys have been scanned or fetched. */
  keyCount = 0
  readonly #client: Client
  readonly #observed: Client
  readonly #plain: Reader
  readonly #options: CallOptions
  readonly #keysMax: number
  readonly #scans: TransactionScan[] = []
  /** The keys of each reply, without their values. */
  readonly #replies: ReadKey[][] = []
  /** The revisions of the descriptor and of shard versions, which say if an index is complete. */
  readonly #metadata = new Map<Key, number | undefined>()
  #requests = 0
  #inFlight = 0
  /** The last request, if no other one has overlapped it. */
  #solitary: CallOperation['kind'] | undefined

  constructor(store: Store, options: CallOptions, keysMax: number) {
    this.#client = internalsOf(store, 'openTables()')
    this.#plain = readerOf(store, options)
    this.#options = options
    this.#keysMax = keysMax
    this.#observed = observe(this.#client, (operation) => {
      this.#solitary = this.#inFlight++ === 0 ? operation.kind : undefined
      this.#requests++
      return (outcome) => {
        this.#inFlight--
        const keys = keysReadBy(operation, outcome)
        this.keyCount += keys?.length ?? 0
        if (keys !== undefined) this.#replies.push(keys)
      }
    })
  }

  async getEntry(key: Key) {
    const entry = await this.#plain.getEntry(key)
    if (!this.#metadata.has(key)) this.#metadata.set(key, entry?.revision)
    return entry
  }

  getEntries(keys: readonly Key[]) {
    return readEntries(this.#observed, keys, this.#options)
  }

  scan(range: ShardRange, keysOnly = false) {
    const { context, namespace } = this.#observed
    const { signal, timeout: timeoutMs = this.#client.timeoutMs } = this.#options
    const { limit, reverse = false } = range
    const partitions = partitionCount(context)
    const target = scanTarget(namespace, range, partitions)
    const query = { ...target, limit, reverse, keysOnly, consistency: 'strong' } as const
    const scan = new TransactionScan(query, new PendingWrites(), partitions)
    this.#scans.push(scan)
    const read = (stored: StreamQuery) =>
      iterateScan(context, stored, { timeoutMs, signal, decode: (entry) => entry })
    const onAdvance = (keys: number): void => {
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

  /** Resolves with false if a key has changed, or if the nodes cannot rule that out. */
  async areOfOneMoment(): Promise<boolean> {
    if (this.#requests <= 1) return true
    const endsWithGet = this.#solitary === 'get' || this.#solitary === 'get-many'
    const verdicts = await Promise.all([
      this.#areRangesUnchanged(),
      this.#areKeysUnchanged(this.#replies.slice(0, endsWithGet ? -1 : undefined).flat()),
      ...Array.from(this.#metadata, async ([key, revision]) => {
        return (await this.#plain.getEntry(key))?.revision === revision
      })
    ])
    return verdicts.every(Boolean)
  }

  async #areRangesUnchanged(): Promise<boolean> {
    const { context, timeoutMs } = this.#client
    const checks = this.#scans
      .flatMap((scan) => scan.digestChecks().filter(isDigestRange))
      .map((range: ScannedRange) => ({ ...range, noCreationAfter: range.readAt ?? -1 }))
    const { call, clock, merging } = context
    // The first round had a timeout for each page.
    const deadline = clock.monotonic() + (this.#options.timeout ?? timeoutMs) * this.#requests
    const verification = { call, clock, deadline, mergeableGroups: merging?.mergeableGroups }
    const { signal } = this.#options
    const { why } = await toPromise(signal, (done: (verdict: Verdict) => void) => {
      verifyRanges(verification, checks, (reason) => done({ ok: true, why: reason }))
      return () => done({ ok: false, failure: failure('timeout', 'the query was cancelled') })
    })
    return why === undefined
  }

  async #areKeysUnchanged(first: readonly ReadKey[]): Promise<boolean> {
    const second: ReadKey[] = []
    const namespace = new Namespace(this.#client.namespace.codec)
    const client = observe({ ...this.#client, namespace }, (operation) => (outcome) => {
      second.push(...(keysReadBy(operation, outcome) ?? []))
    })
    for await (const batch of inBatches(first, BATCH_ROWS.max)) {
      const keys = batch.map(({ key }) => key)
      for await (const _ of readEntries(client, keys, this.#options));
      // A key that was read twice must have stayed the same since the earlier read.
      if (!isUnchanged(toReadSet(batch.toReversed()), toReadSet(second.splice(0)))) return false
    }
    return true
  }
}

type Verdict = OrFailure<{ readonly why: AbortReason | undefined }>

/** `onRequest` returns the function that gets the outcome. */
function observe(
  client: Client,
  onRequest: (operation: CallOperation) => (outcome: CallOutcome) => void
): Client {
  const call: CallContext['call'] = (operation, options, done) => {
    const onOutcome = onRequest(operation)
    return client.context.call(operation, options, (outcome) => {
      onOutcome(outcome)
      done(outcome)
    })
  }
  // A merged scan would bypass `call`.
  const replaced = { call: { value: call }, merging: { value: undefined } }
  return { ...client, context: Object.create(client.context, replaced) }
}

/** Undefined unless the outcome is the reply to a get. */
function keysReadBy(operation: CallOperation, outcome: CallOutcome): ReadKey[] | undefined {
  if (!outcome.ok || (outcome.kind !== 'get' && outcome.kind !== 'get-many')) return undefined
  const keys = 'keys' in operation ? operation.keys : [(operation as CallOf<'get'>).key]
  return (outcome.kind === 'get' ? [outcome] : outcome.reads).map(({ record, ...read }, i) => ({
    ...read,
    key: keys[i] as Uint8Array,
    record: record && { revision: record.revision, value: NO_BYTES }
  }))
}
