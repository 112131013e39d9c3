import path from 'node:path'
import { type Disk, DiskFault, isOutOfSpace } from '../base/platform/disk.ts'
import { silentLogger } from '../base/platform/logger.ts'
import type { StateStore } from '../base/platform/state-store.ts'
import { removeTemporary } from '../base/platform/temporary-files.ts'
import { Malformed } from '../base/protocol/bytes.ts'
import { OLD_STORES } from '../core/migration/stores/old-stores.ts'
import { hasAllValueFiles, isReplayable } from '../core/recovery/replayability.ts'
import { LOG_END_KEY, readRecord } from '../core/runtime/node-records.ts'
import { fileFault, isFileError } from '../core/storage/disk/file-errors.ts'
import { openFiles } from '../core/storage/disk/files.ts'
import { LogCorrupt } from '../core/storage/errors.ts'
import { LINK_PREFIX } from '../core/storage/leveldb/formats/file-names.ts'
import { openSafeLevel } from '../core/storage/leveldb/repair/safe-level.ts'
import {
  findSkippedBatch,
  type SkippedBatch,
  truncateAt
} from '../core/storage/leveldb/repair/skipped-batches.ts'
import { withStoreLock } from '../core/storage/leveldb/repair/store-lock.ts'
import { repairTables } from '../core/storage/leveldb/repair/table-repair.ts'
import { copyStore } from '../core/storage/store-copy.ts'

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
    throw fileFault(`repair ${directory}`, cause)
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
  try {
    // Only the later batches know how far the Raft log must reach.
    const readLogEnd = (store: StateStore): number => readRecord(store, LOG_END_KEY, 1)?.[0] ?? 0
    const logEnd = await withCopy(directory, undefined, readLogEnd)
    return await withCopy(directory, batch, async (store) => {
      const files = openFiles(directory)
      const hasFiles = await new Promise<boolean>((done) => hasAllValueFiles(store, files, done))
      return hasFiles && isReplayable(store, { logDisk: disk, valueDisk: files }, logEnd)
    })
  } catch (error) {
    // The start meets this further damage again, and reports it.
    const isDamage = [DiskFault, LogCorrupt, Malformed].some((kind) => error instanceof kind)
    if (isDamage && !isOutOfSpace(error)) return false
    throw error
  }
}

/** Opens a temporary copy of the store, which ends before the batch `end` if that is given. */
async function withCopy<T>(
  directory: string,
  end: SkippedBatch | undefined,
  use: (store: StateStore) => T | Promise<T>
): Promise<T> {
  const copy = path.join(directory, `${LINK_PREFIX}rollback`)
  let store: StateStore | undefined
  removeTemporary(copy)
  try {
    copyStore(directory, copy, true)
    if (end !== undefined) truncateAt(copy, end)
    await repairTables(copy, { migration: OLD_STORES })
    store = await openSafeLevel(copy, { migration: OLD_STORES })
    return await use(store)
  } finally {
    await new Promise<void>((done) => (store ? store.close(done) : done()))
    removeTemporary(copy)
  }
}
