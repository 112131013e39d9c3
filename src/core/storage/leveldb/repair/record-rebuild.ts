import { type Coroutine, runCoroutine, suspend } from '../../../../base/platform/coroutine.ts'
import { DiskFault } from '../../../../base/platform/disk.ts'
import {
  type KeyRange,
  type PageEntry,
  readLatestPage,
  type StateStore,
  type StateWrite
} from '../../../../base/platform/state-store.ts'
import { ByteReader, NO_BYTES } from '../../../../base/protocol/bytes.ts'
import type { GroupId } from '../../../../base/protocol/ids.ts'
import { decodeReference } from '../../layout/reference.ts'
import {
  ALL_STATES,
  type Generation,
  GROUP_POINTER,
  groupOfStateKey,
  PREFIX_BYTES,
  pointerKey,
  rangeAfter,
  readStaleMarkerKey,
  SAVED_LOCATIONS_KEY,
  STALE_MARKERS,
  staleMarkerKey,
  valueIndexKey
} from '../../layout/store-keys.ts'

type RowCounts = Map<Generation, number>

const PAGE_ROWS = 1_024

/**
 * Derives the pointers, the stale markers and the index of the value files from the rows, after a
 * table with such records was lost. Some records may be missing, and others may be older versions.
 * A wrong choice of a generation loses nothing unnoticed: its rows are verified against their meta
 * row and the log before they serve. Rejects with DiskFault.
 */
export function rebuildStoreRecords(store: StateStore): Promise<void> {
  return new Promise((resolve, reject) => {
    function* run(): Coroutine {
      try {
        yield* rebuild(store)
        resolve()
      } catch (error) {
        if (!(error instanceof DiskFault)) throw error
        reject(error)
      }
    }
    runCoroutine(run())
  })
}

function* rebuild(store: StateStore): Coroutine {
  const generations = new Map<GroupId, RowCounts>()
  const add = (group: GroupId, generation: Generation): void => {
    const counts: RowCounts = generations.get(group) ?? new Map()
    generations.set(group, counts.set(generation, (counts.get(generation) ?? 0) + 1))
  }
  // An older version would still match the beginning of the file.
  yield* write(store, [{ key: SAVED_LOCATIONS_KEY, value: undefined }])
  yield* visit(store, STALE_MARKERS, ([key]) => {
    add(...readStaleMarkerKey(key))
    return []
  })
  yield* visit(store, ALL_STATES, ([key, row]) => {
    const group = groupOfStateKey(key)
    if (group !== undefined) add(group, new ByteReader(key.subarray(PREFIX_BYTES - 4)).u32())
    const reference = decodeReference(key, row)
    return reference ? [{ key: valueIndexKey(reference.file, key), value: NO_BYTES }] : []
  })
  for (const [group, used] of generations) yield* write(store, recordsOf(store, group, used))
}

/**
 * Of the generations that are not marked as stale, the largest becomes current, and all others
 * stale. The latest could consist of a few rows whose keys are damaged.
 */
function recordsOf(store: StateStore, group: GroupId, counts: RowCounts): StateWrite[] {
  const used = [...counts].sort(([a, m], [b, n]) => n - m || b - a).map(([one]) => one)
  const row = store.get(pointerKey(group))
  const stored = row && GROUP_POINTER.decode(row)
  const isStale = (one: Generation): boolean => store.get(staleMarkerKey(group, one)) !== undefined
  const candidates = used.filter((one) => !isStale(one) && one >= (stored?.generation ?? 0))
  const live = candidates.length > 0
  const generation = candidates[0] ?? Math.max(stored?.generation ?? 0, Math.max(...used) + 1)
  const markers = used
    .filter((one) => one !== generation)
    .map((one) => ({ key: staleMarkerKey(group, one), value: NO_BYTES }))
  return [{ key: pointerKey(group), value: GROUP_POINTER.encode({ generation, live }) }, ...markers]
}

/** Stores the writes that `writesFor` returns for the entries of `range`. */
function* visit(
  store: StateStore,
  range: KeyRange,
  writesFor: (entry: PageEntry) => readonly StateWrite[]
): Coroutine {
  for (let rest = range; ;) {
    const [fault, entries] = yield* suspend<[DiskFault | undefined, readonly PageEntry[]]>((done) =>
      readLatestPage(store, rest, PAGE_ROWS, (...result) => done(result))
    )
    if (fault !== undefined) throw fault
    const last = entries.at(-1)
    if (last === undefined) return
    yield* write(store, entries.flatMap(writesFor))
    rest = rangeAfter(rest, last[0])
  }
}

function* write(store: StateStore, batch: readonly StateWrite[]): Coroutine {
  if (batch.length === 0) return
  const fault = yield* suspend<DiskFault | undefined>((done) => store.write(batch, done))
  if (fault !== undefined) throw fault
}
