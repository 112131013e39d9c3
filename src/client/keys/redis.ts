import { errorOf, failure } from '../../base/protocol/errors.ts'
import { DATABASES } from '../../base/protocol/redis/databases.ts'
import type { RedisDatabase } from '../api/api.ts'
import type { CallOptions, Key } from '../api/key-api.ts'
import { type CheckedOptions, checkInteger } from '../calls/arguments.ts'
import { refuseInTransaction } from '../calls/enclosing.ts'
import { runOperation } from '../calls/promises.ts'
import { traceCalls } from '../calls/tracing.ts'
import type { CallContext } from '../operations/call-context.ts'
import { toByteString } from '../redis/byte-string.ts'
import type { RemoteRedis } from '../redis/remote-call.ts'
import type { ValuePage } from '../redis/value-reader.ts'
import type { RedisEntry, RedisValue } from '../redis/value-types.ts'

export interface RedisReaderDeps {
  readonly context: CallContext
  readonly timeoutMs: number
  /** The call or flag that the error message recommends if a value is too large to read at once. */
  readonly pagingCall: string
  fullKey(key: Key): Uint8Array
  checkOptions(options: CallOptions | undefined): Partial<CheckedOptions>
}

const REPLACED = failure(
  'not_found',
  'the key was deleted or replaced while its pages were being read'
)

/**
 * One RemoteRedis per client, so that its readers share the cached mapping of databases to
 * partitions.
 */
const remotes = new WeakMap<CallContext, RemoteRedis>()

export class RedisReader implements RedisDatabase {
  readonly #deps: RedisReaderDeps
  readonly #database: number

  constructor(deps: RedisReaderDeps, database: number | undefined) {
    this.#deps = deps
    this.#database = checkInteger(database, 'the database', 0, DATABASES - 1) ?? 0
  }

  async get<T extends RedisValue = RedisValue>(
    key: Key,
    options?: CallOptions
  ): Promise<T | undefined> {
    return (await this.#read(key, undefined, options))?.entry.value as T | undefined
  }

  async getEntry(key: Key, options?: CallOptions): Promise<RedisEntry | undefined> {
    return (await this.#read(key, undefined, options))?.entry
  }

  async *pages(key: Key, options?: CallOptions): AsyncIterableIterator<RedisEntry> {
    let page = await this.#read(key, '0', options)
    while (page !== undefined) {
      const { entry, cursor } = page
      yield entry
      if (cursor === undefined) return
      page = await this.#read(key, cursor, options)
      if (page?.entry.type !== entry.type) throw errorOf(REPLACED)
    }
  }

  async #read(
    key: Key,
    cursor: string | undefined,
    options: CallOptions | undefined
  ): Promise<ValuePage | undefined> {
    const { context, pagingCall, fullKey, checkOptions } = this.#deps
    const { signal, timeout: timeoutMs = this.#deps.timeoutMs } = checkOptions(options)
    refuseInTransaction(context, cursor === undefined ? 'redis().get' : 'redis().pages')
    const target = { database: this.#database, key: toByteString(fullKey(key)) }
    const request = cursor === undefined ? { ...target, pagingCall } : { ...target, cursor }
    // Import lazily, so that programs that read no Redis keys never load these modules.
    const { RemoteRedis } = await import('../redis/remote-call.ts')
    const { readValue } = await import('../redis/value-reader.ts')
    const remote = remotes.get(context) ?? new RemoteRedis(context)
    remotes.set(context, remote)
    const read = readValue(remote, request, { timeoutMs, queues: true })
    return (await runOperation(read, signal)).value
  }
}

traceCalls(RedisReader.prototype, { prefix: 'redis.', iterators: ['pages'] })
