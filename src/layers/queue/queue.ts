import { utf8Text } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { TTL_MS_MAX } from '../../base/protocol/limits.ts'
import { JOB_KEYS } from '../../base/protocol/queue.ts'
import type { KeyMesh, ScanOptions, Tx } from '../../client/api.ts'
import { checkInteger, checkNames, checkValue, describeArgument } from '../../client/arguments.ts'
import type { CallOptions } from '../../client/key-api.ts'
import { nameOfKey } from '../../client/operations/transactions/transaction-steps.ts'
import { traceCalls } from '../../client/tracing.ts'
import { attemptOf, isTx, TxView } from '../../client/transaction-attempt.ts'
import type {
  AddOptions,
  DeadLetter,
  DeadLetterOptions,
  Job,
  JobCounts,
  KeyedAddOptions,
  Queue,
  QueueOptions,
  WorkOptions
} from './api.ts'
import { KeyedJob } from './keyed-job.ts'
import { encodedKeyOf, encodeJobKey, newJobId, withJobKey } from './names.ts'
import { jobKey, NO_BYTES, Store } from './store.ts'
import { Worker } from './worker.ts'

const RETRIES_AT_ONCE = 32

type OwnAddOptions = Partial<KeyedAddOptions> & CallOptions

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
    checkNames(options, ['delay', 'key', 'signal', 'timeout'])
    return this.#addAtOnce(first as T, options)
  }

  cancel(key: string, options?: CallOptions): Promise<boolean>
  cancel<W>(tx: Tx<W>, key: string): Promise<boolean>
  async cancel(first: unknown, second: string | CallOptions = {}): Promise<boolean> {
    if (isTx(first) || typeof second === 'string')
      return await this.#keyed(first as Tx<unknown>, encodeJobKey(second)).cancel()
    checkNames(second, ['signal', 'timeout'])
    const key = encodeJobKey(first)
    return await this.#store.raw.transaction((tx) => this.#keyed(tx, key).cancel(), second)
  }

  async work(options: WorkOptions, handler: (job: Job<T, V>) => unknown): Promise<void> {
    await new Worker(this.#store, options, handler).run()
  }

  async counts(options: CallOptions = {}): Promise<JobCounts> {
    checkNames(options, ['signal', 'timeout'])
    const count = (prefix: string) => this.#store.raw.count({ ...options, prefix })
    const delayed = await count(JOB_KEYS.delay)
    return { pending: await count(JOB_KEYS.pending), delayed, dead: await count(JOB_KEYS.dead) }
  }

  async *deadLetters(options: DeadLetterOptions = {}): AsyncIterableIterator<DeadLetter<T>> {
    checkNames(options, ['signal', 'timeout', 'after'])
    const { after, ...call } = options
    const start = after === undefined ? '' : `${checkId(after)}\0`
    const { raw, codec } = this.#store
    for await (const entry of raw.namespace(JOB_KEYS.dead, { codec }).scan({ ...call, start })) {
      const get = (kind: 'error' | 'stack') => raw.getEntry(jobKey(kind, entry.keyBytes), call)
      const [error, stack] = await Promise.all([get('error'), get('stack')])
      const hasStack = stack !== undefined && stack.revision >= (error?.revision ?? 0)
      yield {
        id: entry.key,
        error: utf8Text(error?.value ?? NO_BYTES) ?? '',
        ...(hasStack && { stack: utf8Text(stack.value) ?? '' }),
        get value() {
          return entry.value
        }
      }
    }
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
    for (let count = 0, start = ''; ; ) {
      const ids = await idsIn({ start, end: `${last}\0`, limit: RETRIES_AT_ONCE })
      const retries = ids.map((id) => this.#removeDeadLetter(id, true, options))
      // None may continue after the call has failed.
      await Promise.allSettled(retries)
      count += (await Promise.all(retries)).filter(Boolean).length
      if (ids.length < RETRIES_AT_ONCE || ids.at(-1) === last) return count
      start = `${ids.at(-1)}\0`
    }
  }

  discard(id: string, options?: CallOptions): Promise<boolean> {
    return this.#removeDeadLetter(id, false, options)
  }

  async #addAtOnce(value: T, { delay, key, ...call }: OwnAddOptions): Promise<string> {
    const add = this.#prepare(value, { delay, key })
    return await this.#store.raw.transaction(async (tx) => await add(tx), call)
  }

  /** Validates and encodes a job. Returns the function that adds it to a transaction. */
  #prepare(value: T, options: { readonly delay?: unknown; readonly key?: unknown } = {}) {
    checkNames(options, ['delay', 'key'])
    const ttl = checkInteger(options.delay, 'delay', 0, TTL_MS_MAX) ?? 0
    const key = options.key === undefined ? undefined : encodeJobKey(options.key)
    const encoded = checkValue(this.#store.codec, value)
    const plainId = newJobId(this.#store.raw.runtime, ttl, this.#added++)
    const id = key === undefined ? plainId : withJobKey(plainId, key)
    return <W>(tx: Tx<W>): string | Promise<string> => {
      const own = TxView.rebase(tx, this.#store.namespace)
      const add = (): string => {
        own.put(JOB_KEYS.pending + id, encoded)
        if (ttl > 0) own.put(JOB_KEYS.delay + id, NO_BYTES, { ttl })
        return id
      }
      return key === undefined ? add() : this.#keyed(tx, key).addIfAbsent(add)
    }
  }

  #keyed<W>(tx: Tx<W>, encodedKey: string): KeyedJob {
    const { namespace } = this.#store
    const owner = nameOfKey(namespace.fullKey(JOB_KEYS.key + encodedKey))
    return attemptOf(tx).extend(owner, () => new KeyedJob(TxView.rebase(tx, namespace), encodedKey))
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
      if (!retries) return true
      // The job gets its key back, unless a newer job has it.
      const key = encodedKeyOf(id)
      if (key !== undefined) await this.#keyed(tx, key).addIfAbsent(() => id)
      tx.put(JOB_KEYS.pending + id, value)
      return true
    }
    return await this.#store.raw.transaction(remove, { ...options, allowLowDisk: true })
  }
}

traceCalls(JobQueue.prototype, { prefix: 'queue.', iterators: ['deadLetters'], except: ['add'] })

function checkId(id: string): string {
  if (typeof id === 'string') return id
  throw invalid(`the id of a job must be a string, not ${describeArgument(id)}`)
}
