import fs from 'node:fs'
import path from 'node:path'
import { errorCode } from '../../../base/platform/errors.ts'
import { PRIVATE_DIRECTORY } from './permissions.ts'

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

/**
 * Durably creates `directory` and its missing ancestors. The recursive `mkdirSync` is avoided
 * because it loops forever on paths such as those under /proc.
 */
export function makeDirectory(directory: string): void {
  const missing: string[] = []
  let at = path.resolve(directory)
  // Stop at the root, which may be a Windows drive that does not exist.
  for (; !fs.existsSync(at) && at !== path.dirname(at); at = path.dirname(at)) missing.push(at)
  for (const ancestor of missing.reverse()) {
    try {
      fs.mkdirSync(ancestor, PRIVATE_DIRECTORY)
    } catch (error) {
      // Another process may have just created the directory.
      if (!isDirectory(ancestor)) throw error
    }
    syncParentNow(ancestor)
  }
  if (!isDirectory(directory)) throw new Error('the path is not a directory')
}

function isDirectory(location: string): boolean {
  return fs.statSync(location, { throwIfNoEntry: false })?.isDirectory() === true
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
