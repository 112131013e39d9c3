import fs from 'node:fs'
import type { Done } from '../../../../base/platform/disk.ts'
import { errorCode, isError } from '../../../../base/platform/errors.ts'
import type { StateStore } from '../../../../base/platform/state-store.ts'
import { NEARLY_FULL_FACTOR } from '../../../../base/protocol/limits.ts'
import { syncDirectoryNow } from '../../disk/directory-sync.ts'
import { isCold } from '../../disk/disk-waits.ts'
import { StoreLocked, StoreUnsupported } from '../../errors.ts'
import { Database } from './database.ts'
import { toDiskFault } from './faults.ts'
import type { ReadChecks } from './pages.ts'
import type { RunLimits } from './tombstone-runs.ts'
import { Views } from './views.ts'

/** Wraps a callback so that it is not called after the store is closed. */
type CallbackFilter = <Args extends unknown[]>(
  done: (...args: Args) => void
) => (...args: Args) => void

const WRITE_BUFFER_BYTES = 16 * 1024 * 1024
const READ = 'read the state store'

export interface LevelOptions {
  /** LevelDB's memtable size. Default 16 MiB, which holds several flushes of 2 MiB. */
  readonly writeBufferBytes?: number
  /** Views expire before the free disk space comes close to this. Default 0. */
  readonly diskFullBytes?: number
  /** Beyond this many tables, a read must open one and parse its index. Default 1,000. */
  readonly openTablesMax?: number
  readonly checks?: ReadChecks
  /** Overrides RUN_LIMITS, for tests. */
  readonly runLimits?: RunLimits
}

/**
 * Opens or creates the state store. Throws StoreLocked if it is already open, StoreUnsupported if
 * the file system is unsuitable, and DiskFault for any other failure.
 */
export async function openLevel(
  directory: string,
  { writeBufferBytes = WRITE_BUFFER_BYTES, diskFullBytes = 0, ...limits }: LevelOptions = {}
): Promise<StateStore> {
  const { runLimits, openTablesMax, checks } = limits
  // After a power failure, an unsynced LevelDB may not even hold a prefix of its writes.
  const options = { writeBufferBytes, sync: true, runLimits, openTablesMax, checks }
  const database = await Database.open(directory, options).catch((error: unknown) =>
    Promise.reject(toOpenError(directory, error))
  )
  const freeBytesMin = NEARLY_FULL_FACTOR * diskFullBytes
  return storeOf(database, new Views(database, { directory, freeBytesMin }))
}

function storeOf(database: Database, views: Views): StateStore {
  let isClosed = false
  const unlessClosed: CallbackFilter = (done) => {
    return (...args) => {
      if (!isClosed) done(...args)
    }
  }
  return {
    get: (key) => database.get(key),
    isCold,
    prefetch: (key, done) => {
      const report = unlessClosed(done)
      database.getInThread(key).then(report, () => report(undefined))
    },
    view: (scope) => {
      const view = views.open(scope)
      return {
        page: (range, limit, done) => view.page(range, limit, unlessClosed(done)),
        release: () => view.release()
      }
    },
    listKeys: (query, done) => {
      const report = unlessClosed(done)
      database.listKeys(query).then(report, (error: unknown) => report(toDiskFault(READ, error)))
    },
    write: (batch, done) => {
      settle(views.write(batch), 'write to the state store', unlessClosed(done))
    },
    compact: (first, last, done) => {
      settle(database.compact(first, last), 'compact the state store', unlessClosed(done))
    },
    deleteObsoleteFiles: (done) => {
      settle(database.deleteObsoleteFiles(), 'compact the state store', unlessClosed(done))
    },
    estimateBytes: (range, done) => {
      const report = unlessClosed(done)
      database.estimateBytes(range).then(
        (bytes) => report(undefined, bytes),
        (error: unknown) => report(toDiskFault(READ, error), 0)
      )
    },
    space: () => database.space(),
    close: (done) => {
      isClosed = true
      const closing = views.close().then(() => database.close())
      settle(closing, 'close the state store', (failed) => {
        if (failed !== undefined) throw failed
        done()
      })
    }
  }
}

export function toOpenError(directory: string, error: unknown): Error {
  if (error instanceof StoreUnsupported) return error
  const cause = isError(error) ? error.cause : undefined
  if (isError(cause) && errorCode(cause) === 'LEVEL_LOCKED') {
    return new StoreLocked(`${directory} is in use by ${lockHolder(cause)}`, { cause })
  }
  // Except on Windows, LevelDB must sync its directory. Check whether that is why it failed.
  if (process.platform !== 'win32' && fs.existsSync(directory) && !syncDirectoryNow(directory)) {
    const reason = 'its file system cannot sync directories, which LevelDB needs'
    return new StoreUnsupported(`cannot open ${directory}: ${reason}`, { cause })
  }
  return toDiskFault(`open ${directory}`, cause ?? error)
}

function lockHolder({ message }: Error): string {
  const isOwn = message.includes('already held by process')
  return isOwn ? 'another node of this process' : 'another process'
}

/** Passes the result of `work` to `done`. If `done` throws, the rejection is left unhandled. */
function settle(work: Promise<void>, action: string, done: Done): void {
  work.then(
    () => done(undefined),
    (error: unknown) => done(toDiskFault(action, error))
  )
}
