import fs from 'node:fs'
import path from 'node:path'
import { DiskFault } from '../../../../base/platform/disk.ts'
import { errorCode } from '../../../../base/platform/errors.ts'
import { type Logger, silentLogger } from '../../../../base/platform/logger.ts'
import type { StateStore } from '../../../../base/platform/state-store.ts'
import { syncParentNow } from '../../disk/directory-sync.ts'
import { fileFault, isFileError } from '../../disk/file-errors.ts'
import { type LevelOptions, openLevel } from '../database/open-level.ts'
import { currentManifest } from '../formats/file-names.ts'
import { readMarker } from './marker.ts'
import { realStoreFiles, type StoreFiles } from './store-files.ts'
import { withStoreLock } from './store-lock.ts'

/** LevelDB writes this manifest when it creates a store, and replaces it before the first write. */
const FIRST_MANIFEST = 'MANIFEST-000001'

/** What a store of an old release needs; see core/migration. */
export interface StoreMigration {
  /** Runs while the store is closed and locked, unless it is known to need no repair. */
  repair(directory: string, logger: Logger, files: StoreFiles): Promise<void>
  /** Is applied to every store that has been opened. */
  wrap(store: StateStore, directory: string): StateStore
}

export interface SafeLevelOptions extends LevelOptions {
  /** Required, because opening an old store without it can bring back deleted keys. */
  readonly migration: StoreMigration
  readonly logger?: Logger
  readonly files?: StoreFiles
}

/**
 * Like `openLevel`, with workarounds for the faults of LevelDB 1.20. Every store that holds a
 * node's state must be opened through this function.
 */
export async function openSafeLevel(
  directory: string,
  options: SafeLevelOptions
): Promise<StateStore> {
  const { migration, files = realStoreFiles } = options
  try {
    if (fs.existsSync(path.join(directory, 'CURRENT'))) await prepare(directory, options, files)
    const store = await openLevel(directory, options)
    try {
      // LevelDB syncs neither its new directory nor the renaming of CURRENT.
      files.syncDirectoryNow(directory)
      syncParentNow(directory)
      return withDurableWrites(migration.wrap(store, directory), directory, files)
    } catch (error) {
      await new Promise<void>((done) => store.close(done))
      throw error
    }
  } catch (cause) {
    throw fileFault(`open ${directory}`, cause)
  }
}

async function prepare(
  directory: string,
  options: SafeLevelOptions,
  files: StoreFiles
): Promise<void> {
  const { migration, logger = silentLogger } = options
  if (!isMarked(directory)) {
    await withStoreLock(directory, async () => {
      // Without CURRENT, LevelDB creates the store again.
      if (isUnfinished(directory)) fs.unlinkSync(path.join(directory, 'CURRENT'))
      else await migration.repair(directory, logger, files)
    })
  }
  // LevelDB would skip a write-ahead log that it cannot open, and then delete it.
  for (const name of fs.readdirSync(directory)) {
    if (/^\d+\.log$/.test(name)) requireReadable(path.join(directory, name))
  }
}

/** Whether the last program to open the store was a version that splits no keys. */
function isMarked(directory: string): boolean {
  try {
    return readMarker(directory)?.manifest === currentManifest(directory)
  } catch (error) {
    if (!isFileError(error)) throw error
    return false
  }
}

/**
 * Whether the creation of the store was interrupted. LevelDB does not sync the first manifest, so a
 * power cut can leave it empty.
 */
function isUnfinished(directory: string): boolean {
  const hasData = (name: string): boolean =>
    /^\d+\.(ldb|log)$/.test(name) && fs.statSync(path.join(directory, name)).size > 0
  return currentManifest(directory) === FIRST_MANIFEST && !fs.readdirSync(directory).some(hasData)
}

function requireReadable(file: string): void {
  try {
    fs.closeSync(fs.openSync(file, 'r'))
  } catch (error) {
    // A process that still has the store open may have deleted the file.
    if (errorCode(error) !== 'ENOENT') throw error
  }
}

/**
 * Syncs the directory after each write, because the caller then drops the entries from its log.
 * LevelDB does not sync the directory entry of a new write-ahead log. On macOS, its sync also
 * leaves the data in the drive's cache, which any sync by Node.js flushes (F_FULLFSYNC).
 */
function withDurableWrites(store: StateStore, directory: string, files: StoreFiles): StateStore {
  let isClosed = false
  const write: StateStore['write'] = (batch, done) => {
    store.write(batch, (fault) => {
      if (fault !== undefined) {
        done(fault)
        return
      }
      files.syncDirectory(directory, (cause) => {
        if (isClosed) return
        done(cause && new DiskFault(`cannot sync ${directory}: ${cause.message}`, { cause }))
      })
    })
  }
  const close: StateStore['close'] = (done) => {
    isClosed = true
    store.close(done)
  }
  return { ...store, write, close }
}
