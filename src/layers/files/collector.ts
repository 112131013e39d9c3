import { errorCode } from '../../base/platform/errors.ts'
import { isCopiedStore } from '../../client/keys/copy-cursors.ts'
import {
  CHUNK_BYTES,
  chunkCount,
  chunkKey,
  chunkKeys,
  type Extent,
  leaseKey,
  type Mark,
  markKey,
  type PartRecord,
  partPrefix
} from './layout.ts'
import { extentsOfMark, markOps, type StoredMark, scanMarks } from './marks.ts'
import { type Ids, unreferenced } from './references.ts'
import type { Store } from './store.ts'
import { mapConcurrently } from './window.ts'

const DELETES_IN_FLIGHT_MAX = 8
/** Progress is saved after this many chunks, so that an interrupted collector repeats little. */
const CHECKPOINT_CHUNKS = 1_024
/** One search for references covers up to this many marks and extents. */
const BATCH_ITEMS_MAX = 100_000
/** A background collector rests this many times as long as it has worked. */
const REST_FACTOR = 10

interface Collected {
  readonly chunks: number
  /** False if somebody else has changed a mark meanwhile. */
  readonly isComplete: boolean
}

/**
 * Deletes unused chunks and counts them. A mark lists chunks that should belong to no file, and
 * they are due once its lease key has expired. Several collectors may run at once.
 */
export async function collect(store: Store, isImmediate = false): Promise<number> {
  return (await collectDue(store, isImmediate)).chunks
}

/**
 * Deletes all unused chunks without waiting for their leases. Resolves with false if some may
 * remain, because another collector has taken over their mark.
 */
export async function collectAll(store: Store): Promise<boolean> {
  return (await collectDue(store, true)).isComplete
}

async function collectDue(store: Store, isImmediate: boolean): Promise<Collected> {
  const marks: StoredMark[] = []
  const ids = new Set<string>()
  let chunks = 0
  let isComplete = true
  let isCopy: boolean | undefined
  const flush = async (): Promise<void> => {
    const unused = await unreferenced(store, ids)
    for (const stored of marks.splice(0)) {
      const collected = await collectMark(store, stored, unused)
      chunks += collected.chunks
      isComplete &&= collected.isComplete
    }
    ids.clear()
  }
  for await (const stored of scanMarks(store)) {
    const isDue = (isImmediate && !stored.mark.isOpen) || (await hasExpired(store, stored))
    if (!isDue) continue
    // A copy gets its deletions from the source.
    isCopy ??= await isCopiedStore(store.records, store.call)
    if (isCopy) break
    marks.push(stored)
    for await (const [id] of extentsOfMark(store, stored)) ids.add(id)
    if (marks.length + ids.size >= BATCH_ITEMS_MAX) await flush()
  }
  await flush()
  return { chunks, isComplete }
}

/** Collects what `releaseExtents` has marked, without waiting for the lease. */
export async function collectReleased(store: Store, extents: readonly Extent[]): Promise<void> {
  const ids = extents.map(([id]) => id)
  const [id] = ids
  const entry = id && (await store.records.getEntry<Mark>(markKey(id), store.strong))
  if (!entry) return
  const stored = { id, mark: entry.value, revision: entry.revision, isLeased: true }
  await collectMark(store, stored, await unreferenced(store, new Set(ids)))
}

/** Starts the collector in the background, unless this process has run it recently. */
export function collectIfDue(store: Store): void {
  const { state, records } = store
  const startedAt = records.runtime.monotonic()
  if (startedAt < state.collectAt) return
  state.collectAt = Number.POSITIVE_INFINITY
  // Ignore errors, because no caller waits for this collection. The next collection retries, and an
  // explicit `files.collect` reports errors.
  void Promise.allSettled([collect(store.withSignal(undefined))]).then(() => {
    const now = records.runtime.monotonic()
    const restMs = Math.min(REST_FACTOR * (now - startedAt), state.graceMs)
    state.collectAt = now + Math.max(store.renewalMs, restMs)
  })
}

/**
 * Whether the lease key that protects the mark's chunks is gone. If the scan saw no lease, reads
 * the key directly, because a scan can miss one that was just written.
 */
async function hasExpired({ records, strong }: Store, { id, isLeased }: StoredMark) {
  return !isLeased && !(await records.has(leaseKey(id), strong))
}

/** Deletes the chunks of those `extents` that are `unused`, and counts the chunks that existed. */
export function deleteExtents(
  store: Store,
  extents: readonly Extent[],
  unused: Ids
): Promise<number> {
  return deleteChunks(store, chunkKeys(extents.filter(([id]) => unused.has(id))))
}

/** An extent that is in use leaves the mark. Its file marks it again when that file is deleted. */
async function collectMark(store: Store, stored: StoredMark, unused: Ids): Promise<Collected> {
  const { id, mark } = stored
  const extents = mark.extents.filter(([extent]) => unused.has(extent))
  let { revision } = stored
  let deleted = 0
  do {
    const saved = await closeMark(store, { id, mark: { ...mark, extents }, revision })
    if (saved === undefined) return { chunks: deleted, isComplete: false }
    revision = saved
    deleted += await deleteChunks(store, takeChunks(extents, CHECKPOINT_CHUNKS))
  } while (extents.length > 0)
  if (mark.multipart !== undefined) deleted += await deleteParts(store, id, unused)
  // Delete the mark only if it is unchanged: a writer may have listed more chunks in it.
  const isComplete = await store.deleteIfUnchanged(markKey(id), revision)
  await store.records.delete(leaseKey(id), store.call)
  return { chunks: deleted, isComplete }
}

/**
 * Closes the mark, so that its upload can no longer commit. Also saves which chunks remain, and
 * renews the lease to keep other collectors away. Returns the mark's new revision, or undefined if
 * someone else has changed the mark.
 */
async function closeMark(
  { records, state, call, strong }: Store,
  { id, mark, revision }: Omit<StoredMark, 'isLeased'>
): Promise<number | undefined> {
  const key = markKey(id)
  try {
    const ops = markOps(id, { ...mark, isOpen: false }, state.graceMs)
    const saved = await records.txn({ if: [{ key, revision }], ops }, call)
    return saved.committed ? saved.results[0].revision : undefined
  } catch (error) {
    if (errorCode(error) !== 'unavailable') throw error
    // The disk may be full, so stop the upload by deleting its lease instead. The delete waits for
    // any commit in progress, and later commits fail without the lease.
    await records.delete(leaseKey(id), call)
    return (await records.getEntry(key, strong))?.revision === revision ? revision : undefined
  }
}

async function deleteParts(store: Store, id: string, unused: Ids): Promise<number> {
  const { records, strong, call } = store
  let deleted = 0
  const parts = records.scan<PartRecord>({ prefix: partPrefix(id), ...strong })
  for await (const { key, value } of parts) {
    deleted += await deleteExtents(store, value.extents, unused)
    await records.delete(key, call)
  }
  return deleted
}

/** Removes up to `count` chunks from the end of `extents`, and yields their keys. */
function* takeChunks(extents: Extent[], count: number): Generator<string> {
  for (let taken = 0; taken < count && extents.length > 0; taken++) {
    const [id, size] = extents.pop() as Extent
    const last = chunkCount(size) - 1
    if (last > 0) extents.push([id, last * CHUNK_BYTES])
    yield chunkKey(id, last)
  }
}

async function deleteChunks({ chunks, call }: Store, keys: Iterable<string>): Promise<number> {
  let deleted = 0
  const results = mapConcurrently(keys, DELETES_IN_FLIGHT_MAX, (key) => chunks.delete(key, call))
  for await (const { existed } of results) if (existed) deleted++
  return deleted
}
