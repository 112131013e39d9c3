import fs from 'node:fs'
import path from 'node:path'
import { sum } from '../../../../base/platform/sum.ts'
import { spaceUnder } from '../../disk/files.ts'
import { AFTER_ALL_KEYS } from '../../layout/store-keys.ts'
import { LEVELS } from './backlog.ts'
import type { Level } from './pages.ts'

// LevelDB deletes the tables that a compaction has replaced, unless a read uses them at that
// moment. It then keeps them until it has written another table, which takes further writes. A
// disk that those tables have made `full` gets none.

/** Emptying the write-ahead log needs its size for a table, and this much for the manifest. */
const SPARE_BYTES = 256 * 1024

/**
 * Makes LevelDB delete the tables that it has replaced, unless its tables have changed since the
 * previous call. Returns their names, which the next call gets as `earlier`.
 */
export async function deleteObsoleteTables(level: Level, earlier: string): Promise<string> {
  const { location } = level
  const names = fs.readdirSync(location).sort()
  const tables = names.filter((name) => name.endsWith('.ldb'))
  const listing = tables.join()
  const inUse = sum(LEVELS.map((n) => Number(level.getProperty(`leveldb.num-files-at-level${n}`))))
  // The new tables of a running compaction are not in use either, but they change the listing.
  if (tables.length <= inUse || listing !== earlier) return listing
  const sizeOf = (name: string): number =>
    fs.statSync(path.join(location, name), { throwIfNoEntry: false })?.size ?? 0
  const logBytes = sum(names.filter((name) => name.endsWith('.log')).map(sizeOf))
  // After a failed write, LevelDB would refuse all further ones.
  if (spaceUnder(location).freeBytes >= logBytes + SPARE_BYTES)
    await level.compactRange(AFTER_ALL_KEYS, AFTER_ALL_KEYS)
  return listing
}
