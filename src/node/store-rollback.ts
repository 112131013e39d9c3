import path from 'node:path'
import { type Disk, DiskFault, isOutOfSpace } from '../base/platform/disk.ts'
import { errorMessage } from '../base/platform/errors.ts'
import { silentLogger } from '../base/platform/logger.ts'
import { removeTemporary } from '../base/platform/temporary-files.ts'
import { Malformed } from '../base/protocol/bytes.ts'
import { hasAllValueFiles, isReplayable } from '../core/data/recovery/replayability.ts'
import { OLD_STORES } from '../core/migration/stores/old-stores.ts'
import { isFileError } from '../core/storage/checksums/file-errors.ts'
import { LINK_PREFIX } from '../core/storage/checksums/file-names.ts'
import {
  findSkippedBatch,
  type SkippedBatch,
  truncateAt
} from '../core/storage/checksums/skipped-batches.ts'
import { repairTables } from '../core/storage/checksums/table-repair.ts'
import { LogCorrupt } from '../core/storage/errors.ts'
import { openFiles } from '../core/storage/files.ts'
import { copyStore } from '../core/storage/store-copy.ts'
import { openSafeLevel } from '../core/storage/workarounds/safe-level.ts'
import { withStoreLock } from '../core/storage/workarounds/store-lock.ts'

/**
 * LevelDB skips a damaged batch of its write-ahead log and applies the later ones. The state then
 * claims entries whose rows it lacks, and only another replica could supply those. So this returns
 * the closed store to the moment before that batch, if a copy shows that the Raft logs on `logDisk`
 * can repeat everything since. Otherwise, keeping the later batches loses less.
 */
export async function rollBackDamagedBatch(
  directory: string,
  logDisk: Disk,
  logger = silentLogger
): Promise<void> {
  if (skippedBatchIn(directory) === undefined) return
  try {
    await withStoreLock(directory, async () => {
      const batch = skippedBatchIn(directory)
      if (batch === undefined || !(await losesNothing(directory, batch, logDisk))) return
      truncateAt(directory, batch)
      logger.log('error', 'store rolled back', { file: path.join(directory, batch.name) })
    })
  } catch (cause) {
    if (!isFileError(cause)) throw cause
    throw new DiskFault(`cannot repair ${directory}: ${errorMessage(cause)}`, { cause })
  }
}

function skippedBatchIn(directory: string): SkippedBatch | undefined {
  try {
    return findSkippedBatch(directory)
  } catch (error) {
    // The store is new, or has a fault that opening it reports.
    if (error instanceof Malformed || isFileError(error)) return undefined
    throw error
  }
}

async function losesNothing(directory: string, batch: SkippedBatch, disk: Disk): Promise<boolean> {
  const copy = path.join(directory, `${LINK_PREFIX}rollback`)
  removeTemporary(copy)
  try {
    copyStore(directory, copy, true)
    truncateAt(copy, batch)
    return await isComplete(copy, disk)
  } catch (error) {
    // The start meets this further damage again, and reports it.
    const isDamage = [DiskFault, LogCorrupt, Malformed].some((kind) => error instanceof kind)
    if (isDamage && !isOutOfSpace(error)) return false
    throw error
  } finally {
    removeTemporary(copy)
  }
}

async function isComplete(directory: string, disk: Disk): Promise<boolean> {
  await repairTables(directory, { migration: OLD_STORES })
  const valueDisk = openFiles(directory)
  const store = await openSafeLevel(directory, { migration: OLD_STORES })
  try {
    const hasFiles = await new Promise<boolean>((done) => hasAllValueFiles(store, valueDisk, done))
    return hasFiles && isReplayable(store, disk)
  } finally {
    await new Promise<void>((done) => store.close(done))
  }
}
