import fs from 'node:fs'
import path from 'node:path'

/** Exists in a store whose new tables are not compressed. */
export const UNCOMPRESSED_FILE = 'UNCOMPRESSED'
/** LevelDB maps this many open tables into memory, and reads any further ones. */
export const MAPPED_TABLES = 1_000
/** With keys of 4 KiB, the index of such blocks takes a sixteenth of the table. */
const UNCOMPRESSED_BLOCK_BYTES = 64 * 1024

export interface TableOptions {
  readonly maxOpenFiles: number
  readonly compression?: boolean
  readonly blockSize?: number
}

export const isUncompressed = (directory: string): boolean =>
  fs.existsSync(path.join(directory, UNCOMPRESSED_FILE))

/**
 * The options of LevelDB that decide how much memory its open tables take. It uses an uncompressed
 * block of a mapped table in place, so such a block may be large, and such an index is only page
 * cache. See repair/index-memory.ts.
 */
export function tableOptions(directory: string, openTablesMax = MAPPED_TABLES): TableOptions {
  if (!isUncompressed(directory)) return { maxOpenFiles: openTablesMax }
  const maxOpenFiles = Math.min(openTablesMax, MAPPED_TABLES)
  return { maxOpenFiles, compression: false, blockSize: UNCOMPRESSED_BLOCK_BYTES }
}
