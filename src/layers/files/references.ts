import { FILES, idOfKey, leaseKey, type Mark, markKey, PARTS, parseRecord } from './layout.ts'
import type { Store } from './store.ts'

/** The ids of extents. */
export type Ids = ReadonlySet<string>

/**
 * Returns those of `ids` that no file and no part of a running upload refers to. The record at the
 * key `except` does not count.
 *
 * This reads all records. An index of the references would not do, because a program that copies
 * raw keys, such as an older `keymesh restore`, would not maintain it. The scans need not be a
 * snapshot: a reference only ever moves from a part to a file, and the parts are read first.
 */
export async function unreferenced(store: Store, ids: Ids, except?: string): Promise<Ids> {
  const unused = new Set(ids)
  for (const prefix of [PARTS, FILES]) {
    if (unused.size === 0) break
    for await (const { key, value } of store.chunks.scan({ prefix, ...store.strong })) {
      const used = parseRecord(value)?.extents.filter(([id]) => unused.has(id)) ?? []
      if (used.length === 0 || key === except) continue
      if (prefix === PARTS && !(await isRunning(store, idOfKey(key)))) continue
      for (const [id] of used) unused.delete(id)
    }
  }
  return unused
}

/** Whether a multipart upload can still be completed. */
export async function isRunning({ records, strong }: Store, id: string): Promise<boolean> {
  const [mark, lease] = await records.getMany<Mark>([markKey(id), leaseKey(id)], strong)
  return mark?.isOpen === true && lease !== undefined
}
