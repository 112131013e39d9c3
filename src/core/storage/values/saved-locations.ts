import { crc32 } from 'node:zlib'
import { probe } from '../../../base/platform/code-probe.ts'
import { type Disk, DiskFault } from '../../../base/platform/disk.ts'
import type { StateStore } from '../../../base/platform/state-store.ts'
import { ByteReader, ByteWriter, Malformed } from '../../../base/protocol/bytes.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { META_KEY } from '../../state/row-keys.ts'
import { stateKey, statePrefix } from '../store-keys.ts'
import type { GroupLocations, LocationTables } from './location-cache.ts'

/*
 * A stopping node saves its location cache. Without it, the first access to each key after the
 * start is a lookup in LevelDB, and millions of those make LevelDB compact all its tables.
 *
 * An outdated location would return an outdated value. So the file counts only with its record,
 * which the last batch before the stop writes, and the first batch after the start deletes. The
 * file is not synced, because the record has its checksums.
 *
 * The record can outlive a damaged earlier batch, and a replay would then read its own future. So
 * the checksum of a table begins with the group's meta row, which every flush of the group changes.
 *
 * File: the tables as they are in memory.
 * Record: CRC-32 of the rest u32 · format u8 · hash seed u32 · for each table: group, generation,
 * length varints · CRC-32 u32.
 */
const FILE = 'locations'
const FORMAT = 1
const CHECKSUM_BYTES = 4

type Rows = Pick<StateStore, 'get'>

const checksumOf = (table: Uint8Array, rows: Rows, prefix: Uint8Array): number =>
  crc32(table, crc32(rows.get(stateKey(prefix, META_KEY)) ?? ''))

/** Writes the file, and returns its record. Throws DiskFault. */
export function saveLocations(
  disk: Disk,
  rows: Rows,
  { hashSeed, groups }: LocationTables
): Uint8Array {
  const writer = new ByteWriter().u8(FORMAT).u32(hashSeed >>> 0)
  const file = disk.open(FILE)
  try {
    for (const [group, { generation, words }] of groups) {
      const bytes = new Uint8Array(words.buffer)
      file.append(bytes)
      writer.varint(group).varint(generation).varint(bytes.length)
      writer.u32(checksumOf(bytes, rows, statePrefix(group, generation)))
    }
  } finally {
    file.close()
  }
  const body = writer.finish()
  return new ByteWriter().u32(crc32(body)).raw(body).finish()
}

/** Returns the intact tables that fit into `bytesMax`, and deletes the file. Throws DiskFault. */
export function takeSavedLocations(
  disk: Disk,
  rows: Rows,
  record: Uint8Array | undefined,
  bytesMax: number
): LocationTables | undefined {
  if (disk.size(FILE) < 0) return undefined
  try {
    return record && readTables(disk, rows, record, bytesMax)
  } catch (error) {
    // The references in the store have the same locations.
    if (error instanceof Malformed || error instanceof DiskFault) return undefined
    throw error
  } finally {
    disk.remove(FILE)
  }
}

function readTables(
  disk: Disk,
  rows: Rows,
  record: Uint8Array,
  bytesMax: number
): LocationTables | undefined {
  const reader = new ByteReader(record)
  if (reader.u32() !== crc32(record.subarray(CHECKSUM_BYTES)) || reader.u8() !== FORMAT)
    return undefined
  const hashSeed = reader.u32()
  const groups = new Map<GroupId, GroupLocations>()
  for (let offset = 0; reader.remaining > 0; ) {
    const [group, generation, length] = [reader.varint(), reader.varint(), reader.varint()]
    if (offset + length > bytesMax) break
    const bytes = new Uint8Array(length)
    bytes.set(disk.read(FILE, offset, length, bytes))
    if (checksumOf(bytes, rows, statePrefix(group, generation)) === reader.u32())
      groups.set(group, { generation, words: new Int32Array(bytes.buffer) })
    offset += length
  }
  probe('storage: saved locations are restored')
  return { hashSeed, groups }
}
