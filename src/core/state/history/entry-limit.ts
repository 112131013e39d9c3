import type { Operation } from '../../../base/protocol/commands/command.ts'
import { isDataOperation } from '../../../base/protocol/keys/operation.ts'

// A delete of a few bytes can copy a megabyte into the history. This rule shortens the time for
// which one entry of many such commands blocks the event loop. It decides the result of entries
// that released versions have logged, so it cannot change, and new operations need not join it.
// Memory does not depend on it; see RowMemory.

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
    type === 'clear' ||
    type === 'transact' ||
    type === 'sweep' ||
    type === 'rewind-backup'
  )
}
