import { utf8Text } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { TTL_MS_MAX } from '../../base/protocol/limits.ts'
import { JOB_KEYS } from '../../base/protocol/queue.ts'
import type { CallOptions, KeyMesh, Tx } from '../../client/api.ts'
import { checkInteger, checkNames, checkValue, describeArgument } from '../../client/arguments.ts'
import { traceCalls } from '../../client/tracing.ts'
import { TxView } from '../../client/transaction-attempt.ts'
import type {
  AddOptions,
  DeadLetter,
  DeadLetterOptions,
  Job,
  JobCounts,
  Queue,
  QueueOptions,
  WorkOptions
} from './api.ts'
import { newJobId, prefixOfQueue } from './names.ts'
import { NO_BYTES, Store } from './store.ts'
import { Worker } from './worker.ts'

/**
 * Returns the queue called `name`, whose keys begin with `queue/{name}/`. It need not be created.
 * @example
 * const mails = queue<string>(kv, 'mails')
 * await kv.transaction(async (tx) => mails.add(tx, 'ada@example.com'))
 * await mails.work({ concurrency: 8, signal }, (job) => send(job.value))
 */
export function queue<T = unknown, V = unknown>(
  kv: KeyMesh<V>,
  name: string,
  options: QueueOptions<T> = {}
): Queue<T, V> {
  return new JobQueue(new Store(kv, prefixOfQueue(name), options))
}

class JobQueue<T, V> implements Queue<T, V> {
  readonly #store: Store<T, V>
  #added = 0

  constructor(store: Store<T, V>) {
    this.#store = store
  }

  add<W>(tx: Tx<W>, value: T, options: AddOptions = {}): string {
    checkNames(options, ['delay'])
    const ttl = checkInteger(options.delay, 'delay', 0, TTL_MS_MAX) ?? 0
    const own = TxView.rebase(tx, this.#store.namespace)
    const id = newJobId(this.#store.raw.runtime, ttl, this.#added++)
    own.put(JOB_KEYS.pending + id, checkValue(this.#store.codec, value))
    if (ttl > 0) own.put(JOB_KEYS.delay + id, NO_BYTES, { ttl })
    return id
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
      const error = await raw.namespace(JOB_KEYS.error).get(entry.keyBytes, call)
      yield {
        id: entry.key,
        error: utf8Text(error ?? NO_BYTES) ?? '',
        get value() {
          return entry.value
        }
      }
    }
  }

  retry(id: string, options?: CallOptions): Promise<boolean> {
    return this.#removeDeadLetter(id, true, options)
  }

  discard(id: string, options?: CallOptions): Promise<boolean> {
    return this.#removeDeadLetter(id, false, options)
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
      tx.delete(JOB_KEYS.dead + id)
      tx.delete(JOB_KEYS.error + id)
      if (retries) tx.put(JOB_KEYS.pending + id, value)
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
