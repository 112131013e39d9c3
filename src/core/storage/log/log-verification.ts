import type { Disk } from '../../../base/platform/disk.ts'
import { segmentDamaged } from '../errors.ts'
import { RecordReader } from './log-records.ts'
import { type Segments, segmentName } from './log-segments.ts'

const STEP_BYTES = 1024 * 1024

/**
 * Verifies the checksums of the records that an open log has written so far, as the next start
 * would. Each step reads about 1 MiB, and throws LogCorrupt or DiskFault.
 */
export function* verifySegments(disk: Disk, segments: Segments): Generator<undefined, undefined> {
  for (const { number, bytes } of segments.all.map((segment) => ({ ...segment }))) {
    const isKept = (): boolean => segments.all.some((segment) => segment.number === number)
    for (let offset = 0; offset < bytes && isKept();) {
      offset += verifyRecords(disk, segmentName(number), offset, bytes - offset)
      yield
    }
  }
  return undefined
}

/** Verifies at least one record, and returns the number of bytes. */
function verifyRecords(disk: Disk, name: string, offset: number, restBytes: number): number {
  let reader = new RecordReader(disk.read(name, offset, Math.min(restBytes, STEP_BYTES)))
  const length = Math.min(restBytes, reader.unverifiedAt(0)?.length ?? 0)
  if (length > STEP_BYTES) reader = new RecordReader(disk.read(name, offset, length))
  let end = 0
  for (let header = reader.at(0); header !== undefined; header = reader.at(end))
    end += header.length
  if (end === 0) throw segmentDamaged(name, offset, 'a record changed since it was written')
  return end
}
