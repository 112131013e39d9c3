import snappy from 'snappyjs'
import { ByteWriter, concatBytes, utf8 } from '../../../../base/protocol/bytes.ts'
import { FILTER_NAME, type FilteredBlock, filterBlock } from './bloom-filter.ts'
import {
  BLOCK_TRAILER_BYTES,
  COMPRESSION,
  checksumOf,
  FIELD,
  FOOTER_BYTES,
  FRAGMENT,
  FRAGMENT_HEADER_BYTES,
  LOG_BLOCK_BYTES,
  type Manifest,
  TABLE_MAGIC
} from './file-formats.ts'
import { writeFixed32 } from './little-endian.ts'

// Encodes LevelDB's tables and manifests.

/** The key includes its suffix. */
export type TableEntry = readonly [key: Uint8Array, value: Uint8Array]

export interface DataBlock extends Pick<FilteredBlock, 'hashes'> {
  /** The block with its trailer. */
  readonly stored: Uint8Array
  /** The block's key in the index. */
  readonly separator: Uint8Array
}

const COMPARATOR = 'leveldb.BytewiseComparator'

/** Every entry is a restart point, as an index requires. Compression makes up for that. */
export function encodeBlock(entries: readonly TableEntry[]): Uint8Array {
  return withTrailer(snappy.compress(blockContents(entries)), COMPRESSION.snappy)
}

function blockContents(entries: readonly TableEntry[]): Uint8Array {
  const writer = new ByteWriter()
  const offsets: number[] = []
  for (const [key, value] of entries) {
    offsets.push(writer.length)
    writer.varint(0).varint(key.length).varint(value.length).raw(key).raw(value)
  }
  for (const offset of [...offsets, offsets.length]) writeFixed32(writer, offset)
  return writer.finish()
}

function withTrailer(contents: Uint8Array, compression: number): Uint8Array {
  const writer = new ByteWriter(contents.length + BLOCK_TRAILER_BYTES).raw(contents).u8(compression)
  return writeFixed32(writer, checksumOf(writer.written)).finish()
}

/**
 * Layout: data blocks · filter block · metaindex block · index block · footer. The index is not
 * compressed, so that LevelDB need not copy it.
 */
export function encodeTable(blocks: readonly DataBlock[]): Uint8Array {
  const parts: Uint8Array[] = []
  let size = 0
  const append = (block: Uint8Array): Uint8Array => {
    const location = new ByteWriter(16).varint(size).varint(block.length - BLOCK_TRAILER_BYTES)
    parts.push(block)
    size += block.length
    return location.finish()
  }
  const filtered: FilteredBlock[] = []
  const index: TableEntry[] = []
  for (const { stored, separator, hashes } of blocks) {
    filtered.push({ offset: size, hashes })
    index.push([separator, append(stored)])
  }
  const filter = append(withTrailer(filterBlock(filtered), COMPRESSION.none))
  const footer = new ByteWriter()
  footer.raw(append(encodeBlock([[utf8(FILTER_NAME), filter]])))
  footer.raw(append(withTrailer(blockContents(index), COMPRESSION.none)))
  footer.raw(new Uint8Array(FOOTER_BYTES - TABLE_MAGIC.length - footer.length))
  return concatBytes([...parts, footer.finish(), TABLE_MAGIC])
}

/** Returns a manifest file with a single record, which lists all tables. */
export function encodeManifest(manifest: Manifest): Uint8Array {
  const edit = new ByteWriter().varint(FIELD.comparator).text(COMPARATOR)
  for (const field of ['logNumber', 'nextFileNumber', 'lastSequence'] as const) {
    edit.varint(FIELD[field]).varint(manifest[field])
  }
  for (const { level, number, bytes, smallest, largest } of manifest.tables.values()) {
    edit
      .varint(FIELD.addedTable)
      .varint(level)
      .varint(number)
      .varint(bytes)
      .bytes(smallest)
      .bytes(largest)
  }
  const record = edit.finish()
  const fragmentBytes = LOG_BLOCK_BYTES - FRAGMENT_HEADER_BYTES
  const file = new ByteWriter()
  for (let at = 0; at < record.length; at += fragmentBytes) {
    const data = record.subarray(at, at + fragmentBytes)
    const [first, later] =
      at + data.length === record.length
        ? [FRAGMENT.whole, FRAGMENT.last]
        : [FRAGMENT.first, FRAGMENT.middle]
    const checked = concatBytes([Uint8Array.of(at === 0 ? first : later), data])
    writeFixed32(file, checksumOf(checked))
      .u8(data.length & 0xff)
      .u8(data.length >>> 8)
      .raw(checked)
  }
  return file.finish()
}
