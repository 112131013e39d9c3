import fs from 'node:fs'
import path from 'node:path'
import { errorCode } from '../../base/platform/errors.ts'

/**
 * Error codes of systems that cannot sync a directory: Windows, some shared folders, FUSE and
 * network file systems. A real I/O error is EIO, which is not listed.
 */
const UNSUPPORTED: ReadonlySet<unknown> = new Set([
  'EBADF',
  'EINVAL',
  'EISDIR',
  'ENOSYS',
  'ENOTSUP',
  'EOPNOTSUPP',
  'EPERM'
])

/**
 * Makes creations, renames and removals in `directory` durable. Returns false if the file system
 * does not support that, and throws any other error.
 */
export function syncDirectoryNow(directory: string): boolean {
  let fd: number | undefined
  try {
    fd = fs.openSync(directory, 'r')
    fs.fsyncSync(fd)
    return true
  } catch (error) {
    if (isUnsupported(error)) return false
    throw error
  } finally {
    if (fd !== undefined) fs.closeSync(fd)
  }
}

/**
 * Syncs the parent of a new `directory`. Ignores EACCES: a writable parent need not be readable.
 */
export function syncParentNow(directory: string): void {
  try {
    syncDirectoryNow(path.dirname(path.resolve(directory)))
  } catch (error) {
    if (errorCode(error) !== 'EACCES') throw error
  }
}

export function syncDirectory(directory: string, done: (error: Error | undefined) => void): void {
  const end = (error: Error | null): void => {
    done(error === null || isUnsupported(error) ? undefined : error)
  }
  fs.open(directory, 'r', (openError, fd) => {
    if (openError !== null) end(openError)
    else fs.fsync(fd, (error) => fs.close(fd, (closeError) => end(error ?? closeError ?? null)))
  })
}

const isUnsupported = (error: unknown): boolean => UNSUPPORTED.has(errorCode(error))
