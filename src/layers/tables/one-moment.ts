import { concatBytes } from '../../base/protocol/bytes.ts'
import { SCANNED_KEYS_MAX } from '../../base/protocol/commit/range-check.ts'
import { errorOf, failure, KeyMeshError } from '../../base/protocol/errors.ts'
import type { Tx } from '../../client/api/api.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import type { Snapshot } from '../../client/api/snapshot-api.ts'
import { internalsOf } from '../../client/calls/internals.ts'
import { hasCode } from '../../client/calls/promises.ts'
import { mapWithLogReads } from '../../client/operations/transactions/read-keys.ts'
import { nameOfKey } from '../../client/operations/transactions/transaction-steps.ts'
import { CheckedReads, TooManyKeys } from './checked-reads.ts'
import { IndexDroppedError } from './errors.ts'
import type { Executor, Source, StoredRow } from './executor.ts'
import { fixedValues, planWith, wholeOf } from './planner.ts'
import type { CheckedQuery } from './query.ts'
import { BATCH_ROWS, inBatches, type QueryReader, readerOf, transactionReader } from './reader.ts'
import { type Answer, runQuery } from './reads.ts'

/** A larger transaction may keep writers waiting for longer than opening a snapshot does. */
const TRANSACTION_KEYS_MAX = 2_000
/** The default time limit for a query whose rows keep changing, as for a transaction. */
const TIMEOUT_MS = 30_000
const RETRY_DELAY_MS = 250
const NEEDS_UPGRADE = failure(
  'too_few_nodes',
  'without a snapshot, a query of so many rows needs cluster version 8; run "keymesh cluster upgrade"'
)

type Result<R> = { readonly value: R } | undefined

/** Answers a query from one moment between the call and its end. `answer` may run several times. */
export function atOneMoment<R>(
  open: Omit<Source, 'reader'>,
  query: CheckedQuery,
  options: CallOptions,
  answer: Answer<R>
): Promise<R> {
  const source = { ...open, reader: readerOf(open.table.store, options) }
  return runQuery(source, query, (executor) =>
    new AtomicQuery({ source, query, options, answer }, executor).run()
  )
}

interface Job<R> {
  readonly source: Source
  readonly query: CheckedQuery
  readonly options: CallOptions
  readonly answer: Answer<R>
}

/**
 * The store keeps no old versions, so there is no single way to read one moment. A check of the
 * reads disturbs nobody, but fails if a row has changed. Each of the other ways has a limit:
 *
 * - A watch catches up with any writer, but only within one shard.
 * - A transaction locks its rows after a few conflicts, but must be small. Visitors get no locks.
 * - A snapshot briefly pauses all writes, and is not available to visitors and in browsers.
 *
 * The plan is chosen first, so that its index is ready at whichever moment is read.
 */
class AtomicQuery<R> {
  readonly #job: Job<R>
  readonly #deadline: number
  #executor: Executor
  #keyCount = 0
  #snapshotProblem = ''

  constructor(job: Job<R>, executor: Executor) {
    this.#job = job
    this.#executor = executor
    this.#deadline = this.#store.runtime.monotonic() + (job.options.timeout ?? TIMEOUT_MS)
  }

  get #store() {
    return this.#job.source.table.store
  }

  get #isLate(): boolean {
    return this.#store.runtime.monotonic() >= this.#deadline
  }

  async run(): Promise<R> {
    const { source, query } = this.#job
    const { table, isRestricted } = source
    // Beyond this size, remembering the keys costs more than a snapshot.
    let result = await this.#readAndCheck(isRestricted ? Infinity : SCANNED_KEYS_MAX)
    // A grant selects rows by their key, so a visitor's watch loads only the visitor's own rows.
    if (isRestricted && planWith(undefined, table.descriptor, query).score > 0)
      result ??= await this.#readByWatch()
    if (this.#keyCount <= TRANSACTION_KEYS_MAX) result ??= await this.#readInTransaction()
    while (result === undefined) {
      result =
        (await this.#readFromSnapshot()) ??
        (await this.#readAndCheck(Infinity)) ??
        (await this.#readByWatch())
      if (result !== undefined) break
      const { context } = internalsOf(this.#store, 'openTables()')
      if ((isRestricted || this.#isLate) && !mapWithLogReads(context)) throw errorOf(NEEDS_UPGRADE)
      if (this.#isLate) throw this.#contention(`no snapshot was possible: ${this.#snapshotProblem}`)
      await this.#store.runtime.sleep(RETRY_DELAY_MS)
    }
    return result.value
  }

  async #answerFrom(source: Partial<Source>): Promise<{ readonly value: R }> {
    // The copy inherits the plan that the caller has turned out to be permitted.
    this.#executor = this.#executor.over({ ...this.#job.source, ...source })
    return { value: await this.#job.answer(this.#executor) }
  }

  async #readAndCheck(keysMax: number): Promise<Result<R>> {
    const reader = new CheckedReads(this.#store, this.#job.options, keysMax)
    try {
      const result = await this.#answerFrom({ reader })
      return (await reader.areOfOneMoment()) ? result : undefined
    } catch (error) {
      if (error instanceof TooManyKeys) return undefined
      throw error
    } finally {
      this.#keyCount = reader.keyCount
    }
  }

  async #readInTransaction(): Promise<Result<R>> {
    try {
      const answer = (tx: Tx<Uint8Array>) => this.#answerFrom({ reader: transactionReader(tx) })
      return await this.#store.transaction(answer, this.#job.options)
    } catch (error) {
      if (hasCode(error, 'too_large')) return undefined
      if (error instanceof IndexDroppedError || !hasCode(error, 'contention')) throw error
      throw this.#contention(error.message)
    }
  }

  async #readFromSnapshot(): Promise<Result<R>> {
    const { source, options } = this.#job
    const snapshot = await this.#store.snapshot(options).catch((error: unknown) => {
      if (options.signal?.aborted || !(error instanceof KeyMeshError)) throw error
      this.#snapshotProblem = error.message
    })
    if (!snapshot) return undefined
    try {
      return await this.#answerFrom({ reader: snapshotReader(snapshot, source.reader, options) })
    } finally {
      void snapshot.close()
    }
  }

  /** When a watch has loaded its keys, it has them as of one position in their partition. */
  async #readByWatch(): Promise<Result<R>> {
    const { source, query, options } = this.#job
    const { table, reader } = source
    const plan = planWith(undefined, table.descriptor, query)
    const shard = table.layout.shardOf(fixedValues(query, plan, wholeOf(plan)))
    if (shard === undefined) return undefined
    const prefix = table.layout.rowPrefix(shard)
    const [start, end] = [plan.span.start, plan.span.end].map((key) => concatBytes([prefix, key]))
    const rows = new Map<string, StoredRow>()
    const events = this.#store.watch({ ...options, prefix, start, end, initial: true })
    try {
      for await (const event of events) {
        if (event.type === 'synced') {
          await table.confirmExists(reader, shard)
          return await this.#answerFrom({ rows: [...rows.values()] })
        }
        if (event.type === 'reset') rows.clear()
        if (event.type === 'put' && this.#executor.match(event))
          rows.set(nameOfKey(event.keyBytes), event)
        else if ('keyBytes' in event) rows.delete(nameOfKey(event.keyBytes))
        else if (this.#isLate) break
      }
    } catch (error) {
      // The range also has the rows between the values of an `in`.
      if (!hasCode(error, 'forbidden')) throw error
    }
    return undefined
  }

  #contention(detail: string): KeyMeshError {
    const message =
      `the query of the table ${this.#job.source.table.name} could not be answered from one ` +
      'moment, because its rows kept changing; filter on the shardBy columns, set a smaller ' +
      `limit, or use live() or scan(). Details: ${detail}`
    return errorOf(failure('contention', message))
  }
}

/** Reads the descriptor and the shard versions from `plain`, where a later drop shows too. */
function snapshotReader(
  snapshot: Snapshot<Uint8Array>,
  plain: QueryReader,
  options: CallOptions
): QueryReader {
  return {
    ...plain,
    async *getEntries(keys) {
      for await (const batch of inBatches(keys, BATCH_ROWS.min)) {
        const values = await snapshot.getMany(batch, options)
        yield values.map((value, i) => value && entryOf(batch[i] as Uint8Array, value))
      }
    },
    scan: (range) => snapshot.scan({ ...range, ...options }),
    scanKeys: (range) => snapshot.scan({ ...range, ...options, keysOnly: true })
  }
}

/** A query uses revisions only to notice changes, and a snapshot has none. */
const entryOf = (keyBytes: Uint8Array, value: Uint8Array) => ({
  key: '',
  keyBytes,
  value,
  revision: 0
})
