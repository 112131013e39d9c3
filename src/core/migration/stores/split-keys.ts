import { compareBytes, equalBytes } from '../../../base/protocol/bytes.ts'
import {
  KEY_SUFFIX_BYTES,
  type Manifest,
  type TableFile,
  withoutSuffix
} from '../../storage/leveldb/formats/file-formats.ts'

/**
 * A key whose versions lie in two tables of one level. LevelDB 1.20 may compact the first table
 * without the second, which exposes the older version (google/leveldb#320).
 */
export interface SplitKey {
  readonly key: Uint8Array
  /** The table that begins with the older versions. */
  readonly table: TableFile
}

export function splitKeys(manifest: Manifest): SplitKey[] {
  return sortedLevels(manifest).flatMap((tables) =>
    tables.flatMap((table, i) => {
      const key = table.span.start
      const previous = tables[i - 1]
      const isSplit = previous !== undefined && equalBytes(withoutSuffix(previous.largest), key)
      return isSplit ? [{ key, table }] : []
    })
  )
}

/**
 * The tables of each level in key order, from the upper level to the deepest. Omits empty levels,
 * and level 0: its tables hold whole memtables, and those that overlap are compacted together.
 */
export function sortedLevels({ tables }: Manifest): TableFile[][] {
  const sorted = [...tables.values()]
    .filter(({ level }) => level > 0)
    .sort(
      (a, b) =>
        a.level - b.level ||
        compareBytes(a.span.start, b.span.start) ||
        compareVersions(b.smallest, a.smallest)
    )
  const levels = new Set(sorted.map(({ level }) => level))
  return [...levels].map((level) => sorted.filter((table) => table.level === level))
}

/** Compares the suffixes of two keys, which are little-endian. Positive if `a` is newer. */
export function compareVersions(a: Uint8Array, b: Uint8Array): number {
  for (let i = 1; i <= KEY_SUFFIX_BYTES; i++) {
    const difference = (a.at(-i) as number) - (b.at(-i) as number)
    if (difference !== 0) return difference
  }
  return 0
}
