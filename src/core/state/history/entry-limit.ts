import type { Operation } from '../../../base/protocol/command.ts'
import { isDataOperation } from '../../../base/protocol/key-operation.ts'

// A delete of a few bytes can copy a megabyte into the history. So the size of an entry does not
// bound the memory that its changes need until they are flushed.

/**
 * An entry that has recorded this much postpones its other commands, and a sweep its other keys.
 * All replicas and versions must agree on it.
 */
export const RECORDED_BYTES_MAX = 16 * 1024 * 1024

/** Whether the operation may copy old values, and no transaction waits for it. */
export function isPostponable(operation: Operation): boolean {
  const { type } = operation
  return (
    isDataOperation(operation) ||
    type === 'once' ||
    type === 'transact' ||
    type === 'sweep' ||
    type === 'rewind-backup'
  )
}
