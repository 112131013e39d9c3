import { errorOf, failure, KeyMeshError } from '../../base/protocol/errors.ts'
import { bookmarkOf, decode, encode, MESSAGES } from './layout.ts'
import type { Store } from './store.ts'

const BATCHES = `${MESSAGES}/`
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

interface Batch {
  readonly messages: Uint8Array[]
  readonly stored: PromiseWithResolvers<number>
  bytes: number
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
  append(message: Uint8Array): Promise<number> {
    let batch = this.#pending.at(-1)
    if (batch === undefined || batch.bytes + message.length > BATCH_BYTES_MAX) {
      batch = { messages: [], stored: Promise.withResolvers(), bytes: 0 }
      this.#pending.push(batch)
    }
    if (this.#pendingBytes === 0) void this.#write()
    batch.messages.push(message)
    batch.bytes += message.length
    this.#pendingBytes += message.length
    return batch.stored.promise
  }

  /** Writes one batch at a time, because concurrent puts could commit in any order. */
  async #write(): Promise<void> {
    const options = { ...this.#store.options, retryOverloaded: true, ttl: this.#retentionMs }
    // Let the caller append the other messages of this turn.
    await Promise.resolve()
    for (let batch = this.#pending.shift(); batch; batch = this.#pending.shift()) {
      const { resolve, reject } = batch.stored
      const key = this.#ownPrefix + this.#sequence++
      const put = this.#store.kv.put(key, encode(batch.messages), options)
      await put.then(({ revision }) => resolve(revision), reject)
      this.#pendingBytes -= batch.bytes
    }
    // Write once more, so that watches on followers see the messages at once: followers learn of a
    // commit with the next entry. If this write fails, the delay is at most 100 ms.
    await Promise.allSettled([this.#store.kv.batch([bookmarkOf(MESSAGES)])])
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
    const { kv, options } = this.#store
    const { signal } = this.#stop
    for await (const event of kv.watch({ prefix: MESSAGES, initial: 'empty', signal })) {
      if (event.type === 'reset') {
        const [{ revision }] = await kv.batch([bookmarkOf(MESSAGES)], options)
        await this.#catchUp(revision)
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
