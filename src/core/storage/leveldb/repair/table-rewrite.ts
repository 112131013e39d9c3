import { equalBytes, Malformed, unlessMalformed } from '../../../../base/protocol/bytes.ts'
import { groupOfStateKey } from '../../layout/store-keys.ts'
import { keyHash } from '../formats/bloom-filter.ts'
import {
  isIntactBlock,
  leadingBlock,
  type ReadFile,
  type TableFile,
  TableIndex,
  uncompressed,
  withoutSuffix
} from '../formats/file-formats.ts'
import {
  type DataBlock,
  encodeBlock,
  encodeTable,
  type TableEntry
} from '../formats/file-writers.ts'
import { fixed32At } from '../formats/little-endian.ts'
import { BlockReader } from '../formats/table-reader.ts'

export interface RewrittenTable extends Pick<TableFile, 'smallest' | 'largest'> {
  readonly contents: Uint8Array
}

/**
 * Returns the table `file` with a new index, filter and footer. Without its old index, the table
 * ends before its first block that is damaged or cut off. Returns undefined if no block is left.
 */
export function withNewIndex(file: Uint8Array, table: TableFile): RewrittenTable | undefined {
  // The sizes differ after a crash between the replacement of the manifest and that of the table.
  const indexed = indexedBlocks(file, table.bytes) ?? indexedBlocks(file, file.length)
  const blocks = indexed ?? scannedBlocks(file, table)
  const largest = indexed ? table.largest : blocks.at(-1)?.separator
  return largest && { contents: encodeTable(blocks), smallest: table.smallest, largest }
}

/**
 * Returns the table `file` with only the rows of groups in its `damaged` blocks, which are views of
 * `file` and safe to read. The hashes of the groups verify those rows, but nothing verifies the
 * other records. Returns undefined if no block is left.
 */
export function withoutStoreRecords(
  file: Uint8Array,
  table: TableFile,
  damaged: readonly Uint8Array[]
): Uint8Array | undefined {
  const isRow = ([key]: TableEntry): boolean => groupOfStateKey(withoutSuffix(key)) !== undefined
  const blocks = (indexedBlocks(file, table.bytes) ?? []).flatMap((block) => {
    if (!damaged.some(({ byteOffset }) => byteOffset === block.stored.byteOffset)) return block
    const rows = uncheckedEntriesOf(block.stored).filter(isRow)
    return rows.length === 0 ? [] : dataBlock(encodeBlock(rows), block.separator)
  })
  return blocks.length === 0 ? undefined : encodeTable(blocks)
}

function indexedBlocks(file: Uint8Array, tableBytes: number): DataBlock[] | undefined {
  const read: ReadFile = (start, end) => file.subarray(start, end)
  return unlessMalformed(() => {
    const index = new TableIndex(tableBytes, read, { checksFilter: false })
    return Array.from({ length: index.blockCount }, (_, i) =>
      dataBlock(index.uncheckedBlock(read, i), index.separator(i))
    )
  })
}

function scannedBlocks(file: Uint8Array, { largest }: TableFile): DataBlock[] {
  const blocks: DataBlock[] = []
  for (let offset = 0; ;) {
    const block = blockAt(file, offset)
    if (block === undefined) return blocks
    blocks.push(block)
    if (equalBytes(block.separator, largest)) return blocks
    offset += block.stored.length
  }
}

function blockAt(file: Uint8Array, offset: number): DataBlock | undefined {
  return unlessMalformed(() => {
    const stored = leadingBlock(file.subarray(offset))
    const [lastKey] = entriesOf(stored).at(-1) ?? []
    return lastKey && dataBlock(stored, lastKey)
  })
}

export function dataBlock(stored: Uint8Array, separator: Uint8Array): DataBlock {
  return { stored, separator, hashes: isIntactBlock(stored) ? hashesOf(stored) : undefined }
}

export function entriesOf(block: Uint8Array): TableEntry[] {
  if (!isIntactBlock(block)) throw new Malformed('a block does not match its checksum')
  return uncheckedEntriesOf(block)
}

function uncheckedEntriesOf(block: Uint8Array): TableEntry[] {
  const contents = uncompressed(block)
  // An erased block has no restart points.
  if (contents.length < 4 || fixed32At(contents, contents.length - 4) === 0) return []
  const reader = new BlockReader().reset(contents)
  const entries: TableEntry[] = []
  while (reader.next()) entries.push([reader.key.slice(), reader.value])
  return entries
}

function hashesOf(block: Uint8Array): number[] {
  const reader = new BlockReader().reset(uncompressed(block))
  const hashes: number[] = []
  while (reader.next()) hashes.push(keyHash(withoutSuffix(reader.key)))
  return hashes
}
