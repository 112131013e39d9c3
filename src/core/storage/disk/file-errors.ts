import { DiskFault } from '../../../base/platform/disk.ts'
import { errorCode, errorMessage } from '../../../base/platform/errors.ts'
import type { Malformed } from '../../../base/protocol/bytes.ts'
import { StoreDamaged } from '../errors.ts'

export const damagedFile = (file: string, cause: Malformed): DiskFault =>
  new StoreDamaged(`${file} is damaged: ${cause.message}`, { cause })

/** Matches the codes of system calls, such as ENOENT, but not those of Node.js itself. */
export const isFileError = (error: unknown): boolean => /^E[A-Z]+$/.test(errorCode(error))

export function ignoringFileErrors(run: () => void): void {
  try {
    run()
  } catch (error) {
    if (!isFileError(error)) throw error
  }
}

/** Runs `run`, and turns its error into a DiskFault that says "cannot `action`". */
export function attempt<T>(action: string, run: () => T): T {
  try {
    return run()
  } catch (cause) {
    throw toDiskFault(action, cause)
  }
}

export function toDiskFault(action: string, cause: unknown): DiskFault {
  return new DiskFault(`cannot ${action}: ${errorMessage(cause)}`, { cause })
}

/** Like `toDiskFault`, but throws `cause` itself unless it is an error of the file system. */
export function fileFault(action: string, cause: unknown): DiskFault {
  if (!isFileError(cause)) throw cause
  return toDiskFault(action, cause)
}
