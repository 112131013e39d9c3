import { crc32 } from '../../../base/platform/crc32.ts'
import type { StateStore, StateWrite } from '../../../base/platform/state-store.ts'
import { ByteWriter, u32At } from '../../../base/protocol/bytes.ts'
import { bytes, listToEnd, pair, varint } from '../../../base/protocol/encoding/layout.ts'
import type { FileNumber } from '../layout/reference.ts'
import { liveBytesKey, PREFIX_BYTES } from '../layout/store-keys.ts'

/*
 * The record of a value file's live bytes. For each section that has any: the first ten bytes of
 * its keys after their length, and the bytes (varint). Then the CRC-32 of the key and the record.
 */

export type SectionBytes = readonly [prefix: Uint8Array, bytes: number]

const SECTIONS = listToEnd(pair(bytes(PREFIX_BYTES + 1), varint))
const CRC_BYTES = 4

/** A file without live bytes has no record. */
export function liveRecordWrite(file: FileNumber, sections: readonly SectionBytes[]): StateWrite {
  const key = liveBytesKey(file)
  if (sections.length === 0) return { key, value: undefined }
  const body = SECTIONS.encode(sections)
  const value = new ByteWriter(body.length + CRC_BYTES).raw(body).u32(crc32(body, crc32(key)))
  return { key, value: value.finish() }
}

/** Undefined if the file has no intact record, and must be measured. Throws DiskFault. */
export function readLiveRecord(
  rows: Pick<StateStore, 'get'>,
  file: FileNumber
): readonly SectionBytes[] | undefined {
  const key = liveBytesKey(file)
  const record = rows.get(key)
  if (record === undefined || record.length < CRC_BYTES) return undefined
  const body = record.subarray(0, -CRC_BYTES)
  if (crc32(body, crc32(key)) !== u32At(record, body.length) >>> 0) return undefined
  return SECTIONS.decode(body)
}
