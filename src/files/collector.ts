import {
  CHUNK_BYTES,
  chunkCount,
  chunkKey,
  type Extent,
  leaseKey,
  type Mark,
  markKey,
  type PartRecord,
  partPrefix
} from './layout.ts'
import { markOps, type StoredMark, scanMarks } from './marks.ts'
import { bestEffort, type Store } from './store.ts'
import { mapConcurrently } from './window.ts'

const DELETES_IN_FLIGHT_MAX = 8
/** Progress is saved after this many chunks, so that an interrupted collector repeats little. */
const CHECKPOINT_CHUNKS = 1_024

/** Deletes the chunks of marks without a lease, and counts them. Any number may run at once. */
export async function collect(store: Store, isImmediate = false): Promise<number> {
  let chunks = 0
  for await (const stored of scanMarks(store)) {
    const ignoresLease = isImmediate && !stored.mark.isOpen
    if (ignoresLease || !stored.isLeased) chunks += await collectMark(store, stored, ignoresLease)
  }
  return chunks
}

/** Starts the collector in the background, unless this process has run it recently. */
export function collectIfDue(store: Store): void {
  const { state, records } = store
  if (records.runtime.monotonic() < state.collectAt) return
  state.collectAt = Number.POSITIVE_INFINITY
  void bestEffort(collect(store.withSignal(undefined))).then(() => {
    state.collectAt = records.runtime.monotonic() + store.renewalMs
  })
}

async function collectMark(store: Store, stored: StoredMark, ignoresLease: boolean) {
  const { records, call, state } = store
  const { id, mark } = stored
  const key = markKey(id)
  const extents = [...mark.extents]
  const hasNoLease = ignoresLease ? [] : [{ key: leaseKey(id), exists: false }]
  let checks = [{ key, revision: stored.revision }, ...hasNoLease]
  let deleted = 0
  do {
    // A closed mark keeps the upload from committing. The lease keeps other collectors away.
    const closed: Mark = { ...mark, isOpen: false, extents }
    const saved = await records.txn({ if: checks, ops: markOps(id, closed, state.graceMs) }, call)
    if (!saved.committed) return deleted
    checks = [{ key, revision: saved.results[0].revision }]
    deleted += await deleteChunks(store, takeChunks(extents, CHECKPOINT_CHUNKS))
  } while (extents.length > 0)
  if (mark.multipart !== undefined) {
    deleted += await deleteParts(store, id, new Set(mark.multipart.usedParts))
  }
  // A writer that has added chunks meanwhile rewrites the mark, which must then remain.
  await records.txn({ if: checks, ops: [{ delete: key }, { delete: leaseKey(id) }] }, call)
  return deleted
}

async function deleteParts(store: Store, id: string, used: ReadonlySet<number>): Promise<number> {
  const { records, strong, call } = store
  let deleted = 0
  const parts = records.scan<PartRecord>({ prefix: partPrefix(id), ...strong })
  for await (const { key, value } of parts) {
    const unused = used.has(value.number) ? [] : [...value.extents]
    deleted += await deleteChunks(store, takeChunks(unused, Number.POSITIVE_INFINITY))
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
