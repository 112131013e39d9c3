import { errorOf, failure, KeyMeshError } from '../../base/protocol/errors.ts'
import { outsideTransactions } from '../../client/operations/callback-context.ts'
import { dataOf, isIntact } from './chunks.ts'
import { CHUNK_BYTES, type Content, chunkKey, type Extent, leaseKey } from './layout.ts'
import { bestEffort, type Store } from './store.ts'
import { mapConcurrently } from './window.ts'

const READS_IN_FLIGHT_MAX = 4

/** `end` is exclusive. */
export interface ByteRange {
  readonly start: number
  readonly end: number
}

export class UnsatisfiableRangeError extends KeyMeshError {
  constructor(size: number) {
    super(failure('invalid_argument', `the range is outside the file, which has ${size} bytes`))
  }
}

/** One version of a file, which may be read in several ranges. */
export interface OpenVersion {
  readonly path: string
  readonly content: Content
  /**
   * The monotonic time of the open, or of the last attempt to postpone the deletion of its chunks.
   */
  renewedAt: number
}

export function openVersion({ records }: Store, path: string, content: Content): OpenVersion {
  return { path, content, renewedAt: records.runtime.monotonic() }
}

/**
 * Yields the bytes of `range`, each after its chunk has been verified. The read of each chunk waits
 * for a call of `beforeRead`.
 */
export async function* download(
  store: Store,
  file: OpenVersion,
  range: ByteRange,
  beforeRead?: () => Promise<void>
): AsyncGenerator<Uint8Array> {
  store.call.signal?.throwIfAborted()
  if (range.start >= range.end) return
  const { extents, inline = '' } = file.content
  const [version] = extents[0] ?? []
  if (version === undefined) {
    yield Buffer.from(inline, 'base64').subarray(range.start, range.end)
    return
  }
  const { runtime } = store.records
  yield* mapConcurrently(slicesOf(extents, range), READS_IN_FLIGHT_MAX, async (slice) => {
    if (beforeRead !== undefined) await beforeRead()
    if (runtime.monotonic() >= file.renewedAt + store.renewalMs) {
      file.renewedAt = runtime.monotonic()
      await bestEffort(outsideTransactions(() => extendGrace(store, version)))
    }
    const data = await outsideTransactions(() => readChunk(store, slice.key))
    if (data === undefined) throw await unreadable(store, file.path, version, slice.key)
    return data.subarray(slice.start, slice.end)
  })
}

/** Yields the chunks that overlap `range`, each with the range relative to its first byte. */
function* slicesOf(
  extents: readonly Extent[],
  range: ByteRange
): Generator<ByteRange & { readonly key: string }> {
  let offset = 0
  for (const [id, size] of extents) {
    const end = Math.min(size, range.end - offset)
    for (let at = Math.max(0, range.start - offset); at < end;) {
      const index = Math.floor(at / CHUNK_BYTES)
      const first = index * CHUNK_BYTES
      yield { key: chunkKey(id, index), start: at - first, end: end - first }
      at = first + CHUNK_BYTES
    }
    offset += size
  }
}

/**
 * Tries the nearest replica first, since chunks never change. Falls back to a strong read if the
 * chunk is missing or damaged there.
 */
export async function readChunk(store: Store, key: string): Promise<Uint8Array | undefined> {
  for (const consistency of ['eventual', 'strong'] as const) {
    const chunk = await store.chunks.get(key, { ...store.call, consistency })
    if (chunk !== undefined && isIntact(key, chunk)) return dataOf(chunk)
  }
  return undefined
}

/** Postpones the deletion of a replaced version's chunks. Requires the write permission. */
async function extendGrace({ records, strong, call, state }: Store, version: string) {
  const key = leaseKey(version)
  const remainingMs = (await records.getEntry(key, strong))?.expiresIn
  if (remainingMs !== undefined && remainingMs < state.graceMs) {
    await records.touch(key, state.graceMs, call)
  }
}

async function unreadable(store: Store, path: string, version: string, key: string) {
  const file = `the file ${JSON.stringify(path)}`
  if ((await store.file(path))?.extents[0]?.[0] !== version) {
    const message =
      `${file} was replaced or deleted, and the version that you opened is gone; open the file ` +
      'again'
    return errorOf(failure('not_found', message))
  }
  const chunk = `its chunk ${store.state.prefix}${key} is missing or does not match its hash`
  return errorOf(
    failure(
      'undecodable',
      `${file} is damaged: ${chunk}; upload the file again, or restore it from a backup`
    )
  )
}
