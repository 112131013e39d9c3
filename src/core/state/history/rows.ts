import { ByteReader, ByteWriter, Malformed, NO_BYTES } from '../../../base/protocol/bytes.ts'
import type { HistoryVersion } from '../../../base/protocol/cluster/map.ts'
import { decodeBlock } from '../../../base/protocol/history/block.ts'
import { BOUNDARY, type Boundary } from '../../../base/protocol/history/operation.ts'
import { HASH_BYTES } from '../../../base/protocol/keys/record.ts'
import { hashItem, type ItemHash, MULTISET_HASH, MultisetHash } from '../rows/multiset-hash.ts'
import { hasValidHash, recordHash, sealRecord } from '../rows/record-hash.ts'
import { blockKey, HISTORY_PREFIX, isBlockKey } from '../rows/row-keys.ts'
import { OpenBlock } from './blocks.ts'

/** All of a history but its sealed blocks. It is stored in one row, with each flush. */
export interface HistoryHead {
  settings: HistoryVersion
  /** The blocks from this one up to `first` are dropped, but their rows are yet to be deleted. */
  firstStored: number
  first: Boundary
  /** The sum of the hashes of all blocks that were ever sealed. It lets replicas compare them. */
  readonly checksum: MultisetHash
  /** That of the last change of a key. */
  ordinal: number
  /** The group time of the first change in the open block. */
  openedAt: number
  open: OpenBlock
}

export const NO_SETTINGS: HistoryVersion = { version: 0, since: 0 }
const HEAD_VERSION = 1
const ORIGIN: Boundary = { block: 0, offset: 0, stamp: 0, position: 0, time: 0 }

export const emptyHead = (): HistoryHead => ({
  settings: NO_SETTINGS,
  firstStored: 0,
  first: ORIGIN,
  checksum: new MultisetHash(),
  ordinal: 0,
  openedAt: 0,
  open: new OpenBlock(ORIGIN)
})

/**
 * Layout: hash 2 × u32 · format u8 · version, since, firstStored · first · checksum 2 × u32 ·
 * ordinal, openedAt · start and time of the open block · that block, unless it is empty.
 */
export function encodeHead(head: HistoryHead): Uint8Array {
  const { settings, open } = head
  const writer = new ByteWriter(128 + open.length).u32(0).u32(0).u8(HEAD_VERSION)
  writer.varint(settings.version).varint(settings.since).varint(head.firstStored)
  BOUNDARY.write(writer, head.first)
  head.checksum.write(writer)
  BOUNDARY.write(writer.varint(head.ordinal).varint(head.openedAt), open.start)
  return sealRecord(HISTORY_PREFIX, writer.varint(open.time).raw(open.bytes).finish())
}

/** Throws Malformed. */
export function decodeHead(row: Uint8Array): HistoryHead {
  const reader = new ByteReader(row.subarray(HASH_BYTES))
  if (reader.u8() !== HEAD_VERSION) throw new Malformed('unknown format of the history')
  return {
    settings: { version: reader.varint(), since: reader.varint() },
    firstStored: reader.varint(),
    first: BOUNDARY.read(reader),
    checksum: MULTISET_HASH.read(reader),
    ordinal: reader.varint(),
    openedAt: reader.varint(),
    open: new OpenBlock(BOUNDARY.read(reader), reader.varint(), reader.raw(reader.remaining))
  }
}

/**
 * What a block adds to the hash of its partition. A block is written only once and has its own
 * hash, so its key is enough. It can thus be deleted without being read, even if it is damaged.
 */
export const hashOfBlock = (rowKey: Uint8Array): ItemHash => hashItem(rowKey, NO_BYTES, 0)

/** A valid row without changes, in place of a lost block of a history that will be dropped. */
export function emptyBlock(block: number): Uint8Array {
  const writer = new ByteWriter().u32(0).u32(0)
  BOUNDARY.write(writer, { ...ORIGIN, block })
  return sealRecord(blockKey(block), writer.varint(0).finish())
}

/** Returns what the row adds to the hash of its partition. Throws Malformed. */
export function checkHistoryRow(rowKey: Uint8Array, row: Uint8Array): ItemHash {
  if (!hasValidHash(rowKey, row))
    throw new Malformed('a row of the history does not match its hash')
  if (isBlockKey(rowKey)) {
    decodeBlock(row)
    return hashOfBlock(rowKey)
  }
  decodeHead(row)
  return recordHash(row)
}
