import { errorCode } from '../../base/platform/errors.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { TIMEOUT_MS_MAX, TRANSACTION_OPERATIONS_MAX } from '../../base/protocol/limits.ts'
import type { Check, KeyMesh, Op, TransactionOptions } from '../../client/api/api.ts'
import type { Entry, KeyEntry } from '../../client/api/key-api.ts'
import { checkInteger } from '../../client/calls/arguments.ts'
import { bytes } from '../../client/codecs/codecs.ts'
import { checkPrefix, claimPrefix } from '../../client/keys/claim-prefix.ts'
import { outsideTransactions } from '../../client/operations/callback-context.ts'
import type { StoreOptions } from './api.ts'
import { checkSize, LAYOUT, PREFIX_BYTES_MAX } from './layout.ts'

/** A write has at most two conditions, so those of this many fit in a transaction. */
const BATCH_WRITES_MAX = 256
const BATCH_BYTES = 256 * 1024

export interface WriteOptions {
  readonly checks?: readonly Check<Uint8Array>[]
  /**
   * Whether the write stores a new message. A low disk refuses only those, so that clients can
   * still connect and empty their queues.
   */
  readonly addsData?: boolean
}

interface Write extends Required<WriteOptions> {
  readonly ops: readonly Op<Uint8Array>[]
  readonly resolve: (failed: Check<Uint8Array> | undefined) => void
  readonly reject: (error: unknown) => void
}

/**
 * Reads and writes the keys under `prefix`. The default timeout is the longest possible, because
 * aedes ignores some persistence errors and treats others as fatal.
 */
export class Store {
  readonly kv: KeyMesh<Uint8Array>
  readonly prefix: string
  readonly options: { readonly timeout: number }
  /** For transactions that store no new message. */
  readonly lowDiskOptions: TransactionOptions
  readonly #root: KeyMesh
  readonly #queues = new Map<string, Write[]>()

  constructor(kv: KeyMesh, { prefix = 'mqtt/', timeout }: StoreOptions) {
    if (typeof kv?.namespace !== 'function') {
      throw invalid('the first argument must be a KeyMesh client, such as `await connect()`')
    }
    checkPrefix(prefix)
    this.prefix = checkSize('prefix', prefix, PREFIX_BYTES_MAX)
    this.#root = kv
    this.kv = kv.namespace(prefix, { codec: bytes })
    this.options = {
      timeout: checkInteger(timeout, 'timeout', 1, TIMEOUT_MS_MAX) ?? TIMEOUT_MS_MAX
    }
    this.lowDiskOptions = { ...this.options, allowLowDisk: true }
  }

  claim(): Promise<void> {
    return outsideTransactions(() => claimPrefix(this.#root, this.prefix, LAYOUT, this.options))
  }

  uniqueId(): string {
    return Buffer.from(this.kv.runtime.randomBytes(12)).toString('hex')
  }

  get(key: string): Promise<Entry<Uint8Array> | undefined> {
    const options = { ...this.options, retryOverloaded: true, consistency: 'strong' } as const
    return outsideTransactions(() => this.kv.getEntry(key, options))
  }

  scan(prefix: string): AsyncIterable<Entry<Uint8Array>> {
    return outsideTransactions(() =>
      this.kv.scan({ ...this.options, consistency: 'strong', prefix })
    )
  }

  async keys(prefix: string): Promise<Pick<KeyEntry, 'key' | 'revision'>[]> {
    const keys: Pick<KeyEntry, 'key' | 'revision'>[] = []
    const options = { ...this.options, consistency: 'strong', prefix, keysOnly: true } as const
    const scan = outsideTransactions(() => this.kv.scan(options))
    for await (const { key, revision } of scan) keys.push({ key, revision })
    return keys
  }

  /** Uses `prefix` as the name of the write queue. */
  async deletePrefix(prefix: string): Promise<void> {
    const keys = await this.keys(prefix)
    await Promise.all(keys.map(({ key }) => this.write(prefix, [{ delete: key }])))
  }

  /**
   * Applies `ops` if all `checks` hold. Otherwise resolves with the first failed check. Unlike
   * concurrent client calls, the writes of one queue are applied and resolved in order. Queued
   * writes share a transaction, which runs all checks before any operation.
   */
  write(
    queueName: string,
    ops: Write['ops'],
    { checks = [], addsData = false }: WriteOptions = {}
  ): Promise<Check<Uint8Array> | undefined> {
    return new Promise((resolve, reject) => {
      const write = { ops, checks, addsData, resolve, reject }
      const queue = this.#queues.get(queueName)
      if (queue === undefined) void this.#drain(queueName, [write])
      else queue.push(write)
    })
  }

  async #drain(name: string, queue: Write[]): Promise<void> {
    this.#queues.set(name, queue)
    // Let the writes that are about to be made join the first batch.
    await Promise.resolve()
    while (queue.length > 0) {
      for (const batch of batchesOf(queue.splice(0))) await this.#settle(batch)
    }
    this.#queues.delete(name)
  }

  /** If a batch with new messages is refused, its other writes are tried without them. */
  async #settle(batch: readonly Write[]): Promise<void> {
    try {
      await this.#commit(batch)
    } catch (error) {
      const mayBeLow = errorCode(error) === 'unavailable' && batch.some(({ addsData }) => addsData)
      for (const write of batch) if (write.addsData || !mayBeLow) write.reject(error)
      if (mayBeLow) await this.#settle(batch.filter(({ addsData }) => !addsData))
    }
  }

  async #commit(batch: readonly Write[]): Promise<void> {
    const failed = new Set<Check<Uint8Array> | undefined>()
    const failedCheck = ({ checks }: Write) => checks.find((check) => failed.has(check))
    for (let left = batch; left.length > 0; left = left.filter((write) => !failedCheck(write))) {
      const checks = [...new Set(left.flatMap((write) => write.checks))]
      const ops = left.flatMap((write) => write.ops)
      const options = left.some(({ addsData }) => addsData) ? this.options : this.lowDiskOptions
      const result = await outsideTransactions(() => this.kv.txn({ if: checks, ops }, options))
      if (result.committed) break
      for (const index of result.failed) failed.add(checks[index])
    }
    for (const write of batch) write.resolve(failedCheck(write))
  }
}

function* batchesOf(writes: readonly Write[]): Iterable<Write[]> {
  let batch: Write[] = []
  let size = 0
  let operations = 0
  for (const write of writes) {
    operations += write.ops.length
    const isFull = batch.length === BATCH_WRITES_MAX || size >= BATCH_BYTES
    if (isFull || operations > TRANSACTION_OPERATIONS_MAX) {
      yield batch
      batch = []
      size = 0
      operations = write.ops.length
    }
    batch.push(write)
    for (const op of write.ops) if ('put' in op) size += op.value.length
  }
  yield batch
}
