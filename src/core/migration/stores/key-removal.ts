import { compareBytes, equalBytes } from '../../../base/protocol/bytes.ts'
import { type TableFile, withoutSuffix } from '../../storage/leveldb/formats/file-formats.ts'
import {
  type DataBlock,
  encodeBlock,
  encodeTable,
  type TableEntry
} from '../../storage/leveldb/formats/file-writers.ts'
import { loadTable } from '../../storage/leveldb/formats/table-reader.ts'
import {
  dataBlock,
  entriesOf,
  type RewrittenTable
} from '../../storage/leveldb/repair/table-rewrite.ts'

/**
 * Returns a copy of `table` without any version of `keys`, or undefined if nothing else is in it.
 * Blocks without these keys are copied with their checksums, so damage stays detectable. Throws
 * Malformed if a block that must be read is damaged.
 */
export function withoutKeys(
  directory: string,
  table: TableFile,
  keys: readonly Uint8Array[]
): RewrittenTable | undefined {
  const { index, read } = loadTable(directory, table)
  const blocks: DataBlock[] = []
  for (let i = 0; i < index.blockCount; i++) {
    const separator = index.separator(i)
    const first = withoutSuffix(i === 0 ? table.smallest : index.separator(i - 1))
    const last = withoutSuffix(separator)
    const inRange = keys.filter(
      (key) => compareBytes(first, key) <= 0 && compareBytes(key, last) <= 0
    )
    let stored = index.uncheckedBlock(read, i)
    if (inRange.length > 0) {
      const kept = entriesOf(stored).filter(([key]) => !isAmong(inRange, key))
      if (kept.length === 0) continue
      stored = encodeBlock(kept)
    }
    blocks.push(dataBlock(stored, separator))
  }
  if (blocks.length === 0) return undefined
  const boundary = (old: Uint8Array, at: 0 | -1): Uint8Array =>
    isAmong(keys, old)
      ? (entriesOf((blocks.at(at) as DataBlock).stored).at(at) as TableEntry)[0]
      : old
  return {
    contents: encodeTable(blocks),
    smallest: boundary(table.smallest, 0),
    largest: boundary(table.largest, -1)
  }
}

const isAmong = (keys: readonly Uint8Array[], suffixed: Uint8Array): boolean =>
  keys.some((key) => equalBytes(key, withoutSuffix(suffixed)))
