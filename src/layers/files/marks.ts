import type { Tx } from '../../client/api/api.ts'
import {
  type Extent,
  idOfKey,
  isExtentList,
  leaseKey,
  MARKS,
  type Mark,
  markKey,
  type PartRecord,
  partPrefix
} from './layout.ts'
import type { Store } from './store.ts'

export interface StoredMark {
  readonly id: string
  readonly mark: Mark
  readonly revision: number
  readonly isLeased: boolean
}

/**
 * Returns the writes that store a mark, which lists chunks for the garbage collector, and its
 * lease. The lease keeps those chunks from being collected for `ttl` milliseconds.
 */
export function markOps(id: string, mark: Mark, ttl: number) {
  return [
    { put: markKey(id), value: mark },
    { put: leaseKey(id), value: null, ttl }
  ] as const
}

export function putMark(tx: Tx, id: string, mark: Mark, ttl: number): void {
  tx.put(markKey(id), mark)
  tx.put(leaseKey(id), null, { ttl })
}

/**
 * Returns the mark of an upload that is open and still has its lease. Otherwise returns undefined,
 * because the upload's chunks may have been deleted.
 */
export async function readLiveMark(tx: Tx, id: string): Promise<Mark | undefined> {
  const [mark, lease] = await tx.getMany<Mark>([markKey(id), leaseKey(id)])
  return mark?.isOpen && lease !== undefined ? mark : undefined
}

/**
 * Marks a file's extents for garbage collection. The mark gets the id of the first extent, so that
 * a running download can find the mark's lease and extend it.
 */
export function releaseExtents(store: Store, tx: Tx, extents: readonly Extent[] = []): void {
  const [id] = extents[0] ?? []
  if (id !== undefined) putMark(tx, id, { isOpen: false, extents }, store.state.graceMs)
}

export async function* scanMarks(store: Store): AsyncGenerator<StoredMark> {
  let previous = ''
  for await (const entry of store.records.scan<Mark>({ prefix: MARKS, ...store.strong })) {
    const { key, revision } = entry
    const id = idOfKey(key)
    // A lease sorts directly before its mark.
    const isLeased = previous === leaseKey(id)
    if (key === markKey(id) && isExtentList(entry.value?.extents))
      yield { id, mark: entry.value, revision, isLeased }
    previous = key
  }
}

/** Yields the extents that a mark gives to the collector: its own, and those of unused parts. */
export async function* extentsOfMark(
  { records, strong }: Store,
  { id, mark }: Pick<StoredMark, 'id' | 'mark'>
): AsyncGenerator<Extent> {
  yield* mark.extents
  if (mark.multipart === undefined) return
  const used = new Set(mark.multipart.usedParts)
  for await (const { value } of records.scan<PartRecord>({ prefix: partPrefix(id), ...strong })) {
    if (!used.has(value.number)) yield* value.extents
  }
}
