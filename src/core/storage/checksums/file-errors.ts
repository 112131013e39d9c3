import { type DiskFault, diskDamage } from '../../../base/platform/disk.ts'
import { errorCode } from '../../../base/platform/errors.ts'
import type { Malformed } from '../../../base/protocol/bytes.ts'
import { REPLACE_NODE } from '../errors.ts'

export const damagedFile = (file: string, cause: Malformed): DiskFault =>
  diskDamage(`${file} is damaged: ${cause.message}. ${REPLACE_NODE}`, { cause })

/** Matches the codes of system calls, such as ENOENT, but not those of Node.js itself. */
export const isFileError = (error: unknown): boolean => /^E[A-Z]+$/.test(errorCode(error))

export function ignoringFileErrors(run: () => void): void {
  try {
    run()
  } catch (error) {
    if (!isFileError(error)) throw error
  }
}
