import { DiskFault } from '../../../../base/platform/disk.ts'
import { errorMessage, isError } from '../../../../base/platform/errors.ts'
import { StoreDamaged } from '../../errors.ts'

/**
 * I/O errors that indicate damage: a truncated file, or a corrupt reference to another file. The
 * message ends with a slash if the referenced file name was overwritten with zeros.
 */
const DAMAGE_IO_ERROR =
  /^IO error: .*(: (No such file or directory|Invalid argument|Is a directory|Not a directory)|\/)$/

export function toDiskFault(action: string, cause: unknown): DiskFault {
  if (cause instanceof DiskFault) return cause
  const reason = errorMessage(cause)
  const message = `cannot ${action}: ${reason}`
  if (!isDamage(cause)) return new DiskFault(message, { cause })
  return new StoreDamaged(message, { cause })
}

function isDamage(cause: unknown): boolean {
  if (!(isError(cause) && 'code' in cause)) return false
  return cause.code === 'LEVEL_CORRUPTION' || DAMAGE_IO_ERROR.test(cause.message)
}
