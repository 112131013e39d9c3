import { errorCode } from '../../base/platform/errors.ts'
import { errorOf, failure, KeyMeshError } from '../../base/protocol/errors.ts'
import { outsideTransactions } from '../../client/operations/callback-context.ts'
import { bookmarkOf, decode, encode, MESSAGES } from './layout.ts'
import type { Store } from './store.ts'

const BATCHES = `${MESSAGES}/`
const BOOKMARK = bookmarkOf(MESSAGES)
const BATCH_BYTES_MAX = 256 * 1024
const PENDING_BYTES_MAX = 64 * 1024 * 1024
/** How many missed batches are fetched at a time. */
const READ_AHEAD = 32
const RETRY_MS = 250

export interface LogReader {
  /** Receives the messages of the other writers, each once and in commit order. */
  receive(messages: readonly Uint8Array[], revision: number): Promise<void>
  /** Called when messages may have expired before this reader could fetch them. */
  onGap(): void
  fail(error: unknown): void
}

interface Messages {
  readonly messages: Uint8Array[]
  readonly stored: PromiseWithResolvers<number>
}

interface Batch extends Messages {
  bytes: number
  /** Those of the messages that are stored even if a low disk refuses the batch. */
  exempt?: Messages
}

/**
 * Carries messages between processes, as expiring keys that each hold a batch. The keys share one
 * partition, whose revisions order them. Every broker reads all messages, so more partitions would
 * not divide its work.
 */
export class MessageLog {
  readonly #store: Store
  readonly #retentionMs: number
  readonly #reader: LogReader
  readonly #stop = new AbortController()
  readonly #ownPrefix: string
  readonly #pending: Batch[] = []
  /** Includes the batch that is being written. */
  #pendingBytes = 0
  #sequence = 0
  /** Every batch up to this revision was either received, or written before this reader started. */
  #revision: number | undefined
  #lastKey: string | undefined

  constructor(store: Store, retentionMs: number, reader: LogReader) {
    this.#store = store
    this.#retentionMs = retentionMs
    this.#reader = reader
    this.#ownPrefix = `${BATCHES}${store.uniqueId()}/`
  }

  async open(): Promise<void> {
    await this.#store.claim()
    await new Promise<void>((resolve, reject) => {
      this.#follow(resolve).catch((error) => {
        if (this.#stop.signal.aborted) resolve()
        else if (this.#revision === undefined) reject(error)
        else this.#reader.fail(error)
      })
    })
  }

  close(): void {
    this.#stop.abort()
  }

  /** Throws `overloaded` unless the log can take `bytes` more. */
  checkCapacity(bytes: number): void {
    const total = this.#pendingBytes + bytes
    if (total <= PENDING_BYTES_MAX) return
    const message = `${total} bytes of messages are queued for the cluster; the maximum is`
    throw errorOf(failure('overloaded', `${message} ${PENDING_BYTES_MAX}`))
  }

  /** Resolves with the revision at which the message is stored. */
  append(message: Uint8Array, addsData: boolean): Promise<number> {
    let batch = this.#pending.at(-1)
    if (batch === undefined || batch.bytes + message.length > BATCH_BYTES_MAX) {
      batch = { messages: [], stored: Promise.withResolvers(), bytes: 0 }
      this.#pending.push(batch)
    }
    if (this.#pendingBytes === 0) void this.#write()
    batch.messages.push(message)
    batch.bytes += message.length
    this.#pendingBytes += message.length
    if (addsData) return batch.stored.promise
    batch.exempt ??= { messages: [], stored: Promise.withResolvers() }
    batch.exempt.messages.push(message)
    return batch.exempt.stored.promise
  }

  /** Writes one batch at a time, because concurrent puts could commit in any order. */
  async #write(): Promise<void> {
    // Let the caller append the other messages of this turn.
    await Promise.resolve()
    for (let batch = this.#pending.shift(); batch; batch = this.#pending.shift()) {
      await this.#writeBatch(batch)
      this.#pendingBytes -= batch.bytes
    }
    // Write once more, so that watches on followers see the messages at once: followers learn of a
    // commit with the next entry. If this write fails, the delay is at most 100 ms.
    await Promise.allSettled([this.#putOnLowDisk(BOOKMARK)])
  }

  async #writeBatch({ messages, stored, exempt }: Batch): Promise<void> {
    const { kv, options } = this.#store
    const key = this.#ownPrefix + this.#sequence++
    const ttl = this.#retentionMs
    const put = outsideTransactions(() =>
      kv.put(key, encode(messages), { ...options, retryOverloaded: true, ttl })
    )
    stored.resolve(put.then(({ revision }) => revision))
    exempt?.stored.resolve(
      stored.promise.catch((error) => {
        if (errorCode(error) !== 'unavailable') throw error
        return this.#putOnLowDisk({ put: key, value: encode(exempt.messages), ttl })
      })
    )
    await Promise.allSettled([stored.promise, exempt?.stored.promise])
  }

  /** Resolves with the revision. */
  async #putOnLowDisk(put: { put: string; value: Uint8Array; ttl?: number }): Promise<number> {
    const { kv, lowDiskOptions } = this.#store
    const [{ revision }] = await outsideTransactions(() => kv.batch([put], lowDiskOptions))
    return revision
  }

  async #follow(onCurrent: () => void): Promise<never> {
    for (;;) {
      try {
        await this.#watch(onCurrent)
      } catch (error) {
        if (!isTemporary(error)) throw error
        await this.#store.kv.runtime.sleep(RETRY_MS, { signal: this.#stop.signal })
      }
    }
  }

  /**
   * The watch loads no keys: only the missed batches are needed, and in the order of their writes.
   */
  async #watch(onCurrent: () => void): Promise<void> {
    const { kv } = this.#store
    const { signal } = this.#stop
    for await (const event of kv.watch({ prefix: MESSAGES, initial: 'empty', signal })) {
      if (event.type === 'reset') {
        await this.#catchUp(await this.#putOnLowDisk(BOOKMARK))
        onCurrent()
      } else if (event.type === 'put' && event.key.startsWith(BATCHES)) {
        if (event.revision > (this.#revision ?? 0)) await this.#receive(event)
      }
    }
  }

  async #receive(batch: { key: string; value: Uint8Array; revision: number }): Promise<void> {
    this.#revision = batch.revision
    this.#lastKey = batch.key
    if (batch.key.startsWith(this.#ownPrefix)) return
    await this.#reader.receive(decode(batch.value), batch.revision)
  }

  async #catchUp(end: number): Promise<void> {
    const start = this.#revision
    if (start !== undefined) {
      const missed = (await this.#store.keys(BATCHES))
        .filter(({ revision }) => revision > start && revision <= end)
        .sort((a, b) => a.revision - b.revision)
      // Batches expire in order. If the last one received still exists, so do all later ones.
      const last = this.#lastKey && (await this.#store.get(this.#lastKey))
      if (last === undefined) this.#reader.onGap()
      for (let i = 0; i < missed.length; i += READ_AHEAD) {
        const reads = missed.slice(i, i + READ_AHEAD).map(({ key }) => this.#store.get(key))
        for (const batch of await Promise.all(reads)) {
          if (batch === undefined) this.#reader.onGap()
          else await this.#receive(batch)
        }
      }
    }
    this.#revision = end
  }
}

function isTemporary(error: unknown): boolean {
  return error instanceof KeyMeshError && (error.retryable || error.code === 'unknown_outcome')
}
