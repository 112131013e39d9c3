import { concatBytes } from '../../base/protocol/bytes.ts'
import { errorOf, failure, KeyMeshError, UnknownOutcomeError } from '../../base/protocol/errors.ts'
import type { Tx } from '../../client/api/api.ts'
import { createMd5, dataOf, setHash, splitIntoChunks } from './chunks.ts'
import {
  CHUNK_BYTES,
  type Content,
  chunkCount,
  chunkKey,
  chunkKeys,
  type Extent,
  HASH_BYTES,
  leaseKey,
  type Mark,
  markKey
} from './layout.ts'
import { markOps, readLiveMark } from './marks.ts'
import { bestEffort, type Store } from './store.ts'
import { mapConcurrently, RequestWindow } from './window.ts'

/**
 * The limit on concurrent chunk writes. A higher limit is hardly faster, and delays the small
 * writes of other clients.
 */
const WRITES_IN_FLIGHT_MAX = 2
/**
 * Before writing chunks, an upload records them for the garbage collector. It records this many
 * bytes at a time, so that few updates are needed.
 */
const RESERVATION_BYTES = 64 * CHUNK_BYTES

const EXPIRED = failure(
  'timeout',
  'the upload has expired, because it lost contact with the cluster; write the file again'
)

/**
 * Stores `source`, then runs `commit` in a transaction. `commit` must write a record that refers to
 * the content. Content of up to `inlineBytesMax` is kept inline, without chunks.
 */
export function upload<R>(
  store: Store,
  source: AsyncIterable<Uint8Array>,
  inlineBytesMax: number,
  commit: (tx: Tx, content: Content) => Promise<R>
): Promise<R> {
  return writeAndCommit(store, (writer) => writeContent(writer, source, inlineBytesMax), commit)
}

/**
 * Like `upload`, but copies `extents` under new ids, which no mark and no other file can name.
 * `read` returns the data of a chunk of the original.
 */
export function uploadCopy<R>(
  store: Store,
  extents: readonly Extent[],
  read: (key: string) => Promise<Uint8Array>,
  commit: (tx: Tx, copies: readonly Extent[]) => Promise<R>
): Promise<R> {
  const chunks = mapConcurrently(chunkKeys(extents), WRITES_IN_FLIGHT_MAX, read)
  return writeAndCommit(store, (writer) => writer.copy(extents, chunks), commit)
}

async function writeAndCommit<C, R>(
  store: Store,
  write: (writer: ExtentWriter) => Promise<C>,
  commit: (tx: Tx, content: C) => Promise<R>
): Promise<R> {
  const writer = new ExtentWriter(store)
  let isCommitting = false
  try {
    const content = await write(writer)
    isCommitting = true
    return await store.records.transaction(async (tx) => {
      const [result] = await Promise.all([commit(tx, content), writer.removeMark(tx)])
      return result
    }, store.call)
  } catch (error) {
    const isNotApplied = error instanceof KeyMeshError && error.outcome === 'not_applied'
    // Discard the chunks only if the commit certainly did not happen. Otherwise the collector could
    // delete the chunks of a stored file.
    if (!isCommitting || isNotApplied) await writer.discard()
    if (isCommitting || !(error instanceof UnknownOutcomeError)) throw error
    // Do not report an unknown outcome: the commit has not started, so the file is certainly
    // unchanged.
    store.call.signal?.throwIfAborted()
    const message = 'the file was not written, because a chunk was not confirmed in time; retry'
    throw errorOf(failure('unavailable', message), { cause: error })
  } finally {
    writer.stopRenewing()
  }
}

async function writeContent(
  writer: ExtentWriter,
  source: AsyncIterable<Uint8Array>,
  inlineBytesMax: number
): Promise<Content> {
  const md5 = createMd5()
  let size = 0
  let inline = ''
  for await (const chunk of splitIntoChunks(source, () => writer.reserveChunk())) {
    const data = dataOf(chunk)
    if (size + data.length <= inlineBytesMax) inline = Buffer.from(data).toString('base64')
    else await writer.write(chunk, size)
    md5.update(data)
    size += data.length
  }
  await writer.flush()
  const etag = md5.digest('hex')
  if (size <= inlineBytesMax) return { size, etag, extents: [], inline }
  return { size, etag, extents: [[writer.id, size]] }
}

/**
 * Writes the chunks of one upload. Each chunk is listed in the upload's `Mark` before it is sent,
 * so that the garbage collector finds it if the upload fails.
 */
class ExtentWriter {
  readonly id: string
  readonly #store: Store
  readonly #writes = new RequestWindow<unknown>()
  /** The extents in the upload's mark. */
  #reserved: readonly Extent[] = []
  /** Covers all chunks that have been sent. */
  #sent: readonly Extent[] = []
  #releaseChunk: (() => void) | undefined
  stopRenewing = (): void => {}

  constructor(store: Store) {
    this.id = store.newId()
    this.#store = store
  }

  /** Waits for the memory of the next chunk, which is released when that has been stored. */
  async reserveChunk(): Promise<void> {
    this.#releaseChunk = await this.#store.reserveMemory?.(CHUNK_BYTES)
  }

  async write(chunk: Uint8Array, offset: number): Promise<void> {
    const reservedBytes = this.#reserved[0]?.[1] ?? 0
    if (offset >= reservedBytes) await this.#reserve([[this.id, reservedBytes + RESERVATION_BYTES]])
    this.#sent = [[this.id, offset + CHUNK_BYTES]]
    await this.#send(chunkKey(this.id, chunkCount(offset)), chunk)
  }

  /** Writes `data`, one item for each chunk of `extents`, and returns the new extents. */
  async copy(extents: readonly Extent[], data: AsyncIterable<Uint8Array>): Promise<Extent[]> {
    const copies = extents.map(
      ([, size], i): Extent => [i === 0 ? this.id : this.#store.newId(), size]
    )
    const keys = chunkKeys(copies)
    for await (const piece of data) {
      if (this.#reserved.length === 0) await this.#reserve(copies)
      this.#sent = copies
      await this.#send(keys.next().value, concatBytes([new Uint8Array(HASH_BYTES), piece]))
    }
    await this.flush()
    return copies
  }

  async flush(): Promise<void> {
    while (this.#writes.size > 0) await this.#writes.take()
  }

  async removeMark(tx: Tx): Promise<void> {
    if (this.#reserved.length === 0) return
    if ((await readLiveMark(tx, this.id)) === undefined) throw errorOf(EXPIRED)
    tx.delete(markKey(this.id))
    tx.delete(leaseKey(this.id))
  }

  /**
   * Marks the written chunks for deletion. If the collector has already removed the upload's mark,
   * this recreates it, so that chunks written since then are deleted too.
   */
  async discard(): Promise<void> {
    if (this.#sent.length === 0) return
    await this.#writes.settle()
    const { records, state } = this.#store
    const mark: Mark = { isOpen: false, extents: this.#sent }
    const ops = markOps(this.id, mark, state.graceMs)
    await bestEffort(records.batch(ops, { allowLowDisk: true }))
  }

  async #send(key: string, chunk: Uint8Array): Promise<void> {
    setHash(key, chunk)
    if (this.#writes.size === WRITES_IN_FLIGHT_MAX) await this.#writes.take()
    this.#writes.add(
      this.#store.chunks.put(key, chunk, this.#store.call).finally(this.#releaseChunk)
    )
  }

  async #reserve(extents: readonly Extent[]): Promise<void> {
    const { records, state, call } = this.#store
    const isFirst = this.#reserved.length === 0
    const ops = markOps(this.id, { isOpen: true, extents }, state.graceMs)
    const { committed } = await records.txn({ if: isFirst ? [] : this.#liveChecks(), ops }, call)
    if (!committed) throw errorOf(EXPIRED)
    this.#reserved = extents
    if (isFirst) this.#scheduleRenewal()
  }

  /** A timer renews the lease, so that the source may pause for any length of time. */
  #scheduleRenewal(): void {
    const { records, state, renewalMs } = this.#store
    this.stopRenewing = records.runtime.after(renewalMs, () => {
      const ops = [{ put: leaseKey(this.id), value: null, ttl: state.graceMs }]
      this.#scheduleRenewal()
      const renewal = records.txn({ if: this.#liveChecks(), ops }, { allowLowDisk: true })
      // Stop renewing only if the client is closed. After any other failure, the next renewal still
      // comes before the lease expires.
      renewal.catch(({ code }: KeyMeshError) => code === 'closed' && this.stopRenewing())
    })
  }

  #liveChecks() {
    return [
      { key: markKey(this.id), value: { isOpen: true, extents: this.#reserved } },
      { key: leaseKey(this.id), exists: true }
    ]
  }
}
