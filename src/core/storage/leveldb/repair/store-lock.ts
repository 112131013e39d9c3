import fs from 'node:fs'
import path from 'node:path'
import { errorMessage } from '../../../../base/platform/errors.ts'
import { removeTemporary } from '../../../../base/platform/temporary-files.ts'
import { ignoringFileErrors } from '../../disk/file-errors.ts'
import { StoreLocked } from '../../errors.ts'
import { Database } from '../database/database.ts'
import { toOpenError } from '../database/open-level.ts'
import { LINK_PREFIX } from '../formats/file-names.ts'

const NO_WRITES = { writeBufferBytes: 0, sync: false }

/**
 * Runs `work` while no process can open the store, which must exist. Opening the store itself would
 * start a compaction, and Node.js cannot lock files, so this opens an empty store with a link to
 * the same LOCK file. On a file system without links, it only checks that the store is not in use.
 */
export async function withStoreLock(directory: string, work: () => unknown): Promise<void> {
  await requireUnlocked(directory)
  // All versions ignore names with this prefix, in case a crash leaves the directory behind.
  const holder = fs.mkdtempSync(path.join(directory, `${LINK_PREFIX}lock-`))
  const link = path.join(holder, 'LOCK')
  let inode: bigint | undefined
  ignoringFileErrors(() => {
    linkLockFile(path.join(directory, 'LOCK'), link)
    inode = fs.statSync(path.join(directory, 'LOCK'), { bigint: true }).ino
  })
  let database: Database | undefined
  try {
    database = await Database.open(holder, NO_WRITES).catch((error: unknown) => {
      throw toOpenError(directory, error)
    })
    // A process that has opened the store meanwhile removes the link, as it does all leftovers.
    if (inode !== undefined && fs.statSync(link, { bigint: true }).ino !== inode) {
      throw new StoreLocked(`${directory} is in use by another process`)
    }
    await work()
  } finally {
    await database?.close()
    removeTemporary(holder)
  }
}

/**
 * Lets LevelDB take the lock and then fail, because the store exists. Unlike the link, this detects
 * an owner in this process, whose POSIX lock would be lost when the link is closed.
 */
async function requireUnlocked(directory: string): Promise<void> {
  try {
    await (await Database.open(directory, { ...NO_WRITES, errorIfExists: true })).close()
  } catch (error) {
    const failure = toOpenError(directory, error)
    if (!isExistsError(failure.cause)) throw failure
  }
}

/** LevelDB has no code for this error. */
function isExistsError(error: unknown): boolean {
  return errorMessage(error).endsWith('(error_if_exists is true)')
}

/** Creates a hard link, or a symbolic link if the file system has no hard links. */
export function linkLockFile(original: string, name: string): void {
  fs.rmSync(name, { force: true })
  try {
    fs.linkSync(original, name)
  } catch {
    fs.symlinkSync(path.resolve(original), name)
  }
}
