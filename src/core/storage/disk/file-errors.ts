import type { DiskFault } from '../../../base/platform/disk.ts'
import { errorCode } from '../../../base/platform/errors.ts'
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
