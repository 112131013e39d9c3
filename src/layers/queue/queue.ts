import { invalid } from '../../base/protocol/errors.ts'
import { JOB_KEYS } from '../../base/protocol/queue/jobs.ts'
import type { KeyMesh, ScanOptions, Tx } from '../../client/api/api.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { checkNames } from '../../client/calls/arguments.ts'
import { checkVersion } from '../../client/calls/internals.ts'
import { allEnded } from '../../client/calls/rejections.ts'
import { traceCalls } from '../../client/calls/tracing.ts'
import { outsideTransactions } from '../../client/operations/callback-context.ts'
import { isTx } from '../../client/transactions/transaction-attempt.ts'
import { refuseOptions } from '../../client/transactions/transaction-options.ts'
import type {
  AddOptions,
  DeadLetter,
  DeadLetterOptions,
  Job,
  JobCounts,
  KeyedAddOptions,
  OwnAddOptions,
  PendingJob,
  Queue,
  QueueOptions,
  WorkOptions
} from './api.ts'
import { KeyedJob } from './keyed-job.ts'
import { deadLetterDetails, listJobs, pendingJobDetails } from './listing.ts'
import { checkId, encodedKeyOf, encodeJobKey, newJobId } from './names.ts'
import { ADD_OPTIONS, prepareJob, type UncheckedAddOptions } from './new-job.ts'
import { Store } from './store.ts'
import { activeTraceContext } from './trace-context.ts'
import { Worker } from './worker.ts'

const RETRIES_AT_ONCE = 32
const STORE: unique symbol = Symbol.for('keymesh.queue.store')

/**
 * Returns the queue called `name`, whose keys begin with `queue/{name}/`. It need not be created.
 * @example
 * const mails = queue<string>(kv, 'mails')
 * await mails.add('ada@example.com')
 * await mails.work({ concurrency: 8, signal }, (job) => send(job.value))
 */
export function queue<T = unknown, V = unknown>(
  kv: KeyMesh<V>,
  name: string,
  options: QueueOptions<T> = {}
): Queue<T, V> {
  return new JobQueue(new Store(kv, name, options))
}

class JobQueue<T, V> implements Queue<T, V> {
  readonly #store: Store<T, V>
  #added = 0

  constructor(store: Store<T, V>) {
    this.#store = store
  }

  get [STORE](): Store<T, V> {
    return this.#store
  }

  add<W>(tx: Tx<W>, value: T, options: KeyedAddOptions): Promise<string>
  add<W>(tx: Tx<W>, value: T, options?: AddOptions): string
  add(value: T, options?: OwnAddOptions): Promise<string>
  add(first: unknown, second?: unknown, third?: AddOptions): string | Promise<string> {
    // A wrong `tx` throws at once, because its caller would not await a rejection.
    const isClient = typeof (first as Partial<KeyMesh> | undefined)?.transaction === 'function'
    const hasValueSecond = second !== undefined && typeof second !== 'object'
    if (isTx(first) || isClient || hasValueSecond || third !== undefined)
      return this.#prepare(second as T, third)(first as Tx<unknown>)
    const options = (second === undefined ? {} : second) as OwnAddOptions
    checkNames(options, [...ADD_OPTIONS, 'signal', 'timeout'])
    return this.#addAtOnce(first as T, options)
  }

  cancel(key: string, options?: CallOptions): Promise<boolean>
  cancel<W>(tx: Tx<W>, key: string): Promise<boolean>
  async cancel(
    first: unknown,
    second: string | CallOptions = {},
    ...more: unknown[]
  ): Promise<boolean> {
    refuseOptions('cancel(tx, key)', more)
    if (isTx(first) || typeof second === 'string')
      return await this.#keyed(first as Tx<unknown>, encodeJobKey(second)).cancel()
    checkNames(second, ['signal', 'timeout'])
    const key = encodeJobKey(first)
    return await this.#store.raw.transaction((tx) => this.#keyed(tx, key).cancel(), second)
  }

  async work(options: WorkOptions, handler: (job: Job<T, V>) => unknown): Promise<void> {
    await outsideTransactions(() => new Worker(this.#store, options, handler).run())
  }

  async counts(options: CallOptions = {}): Promise<JobCounts> {
    checkNames(options, ['signal', 'timeout'])
    const count = (prefix: string) => this.#store.raw.count({ ...options, prefix })
    const delayed = await count(JOB_KEYS.delay)
    return { pending: await count(JOB_KEYS.pending), delayed, dead: await count(JOB_KEYS.dead) }
  }

  pendingJobs(options: DeadLetterOptions = {}): AsyncIterableIterator<PendingJob<T>> {
    return listJobs(this.#store, 'pending', pendingJobDetails, options)
  }

  deadLetters(options: DeadLetterOptions = {}): AsyncIterableIterator<DeadLetter<T>> {
    return listJobs(this.#store, 'dead', deadLetterDetails, options)
  }

  retry(id: string, options?: CallOptions): Promise<boolean> {
    return this.#removeDeadLetter(id, true, options)
  }

  /** It stops at the last id that it found at first, so it ends even while new jobs fail. */
  async retryAll(options: CallOptions = {}): Promise<number> {
    checkNames(options, ['signal', 'timeout'])
    const dead = this.#store.raw.namespace(JOB_KEYS.dead)
    const idsIn = async (range: ScanOptions): Promise<string[]> => {
      const ids: string[] = []
      const scan = { ...options, ...range, keysOnly: true, consistency: 'strong' } as const
      for await (const { key } of dead.scan(scan)) ids.push(key)
      return ids
    }
    const [last] = await idsIn({ reverse: true, limit: 1 })
    if (last === undefined) return 0
    for (let count = 0, start = ''; ;) {
      const ids = await idsIn({ start, end: `${last}\0`, limit: RETRIES_AT_ONCE })
      const retries = ids.map((id) => this.#removeDeadLetter(id, true, options))
      count += (await allEnded(retries)).filter(Boolean).length
      if (ids.length < RETRIES_AT_ONCE || ids.at(-1) === last) return count
      start = `${ids.at(-1)}\0`
    }
  }

  discard(id: string, options?: CallOptions): Promise<boolean> {
    return this.#removeDeadLetter(id, false, options)
  }

  async #addAtOnce(value: T, { signal, timeout, ...job }: OwnAddOptions): Promise<string> {
    const add = this.#prepare(value, job)
    return await this.#store.raw.transaction(async (tx) => await add(tx), { signal, timeout })
  }

  #prepare(value: T, options: UncheckedAddOptions = {}) {
    const { raw, telemetry } = this.#store
    const newId = (delayMs: number) => newJobId(raw.runtime, delayMs, this.#added++)
    return prepareJob(this.#store, value, options, { newId, trace: activeTraceContext(telemetry) })
  }

  #keyed<W>(tx: Tx<W>, encodedKey: string): KeyedJob {
    return KeyedJob.of(this.#store, tx, encodedKey)
  }

  async #removeDeadLetter(
    id: string,
    retries: boolean,
    options: CallOptions = {}
  ): Promise<boolean> {
    checkId(id)
    checkNames(options, ['signal', 'timeout'])
    const remove = async (tx: Tx<Uint8Array>): Promise<boolean> => {
      const value = await tx.get(JOB_KEYS.dead + id)
      if (value === undefined) return false
      for (const kind of ['dead', 'error', 'stack'] as const) tx.delete(JOB_KEYS[kind] + id)
      if (!retries) {
        tx.delete(JOB_KEYS.trace + id)
        return true
      }
      const key = encodedKeyOf(id)
      if (key !== undefined) await this.#keyed(tx, key).retry(id)
      tx.put(JOB_KEYS.pending + id, value)
      return true
    }
    return await this.#store.raw.transaction(remove, { ...options, allowLowDisk: true })
  }
}

traceCalls(JobQueue.prototype, {
  prefix: 'queue.',
  iterators: ['pendingJobs', 'deadLetters'],
  except: ['add']
})

/** `caller` names the function for the error message. Throws invalid_argument. */
export function storeOf<T, V>(jobs: Queue<T, V>, caller: string): Store<T, V> {
  const store = (jobs as Partial<JobQueue<T, V>> | undefined)?.[STORE]
  if (store === undefined)
    throw invalid(`the first argument of ${caller} must be the result of queue()`)
  checkVersion(store.kv, 'queue')
  return store
}
