import { UNUSED_PAGES_SINCE } from '../../../base/protocol/formats.ts'
import type { WriteSize } from '../engine/rows.ts'

/** The most that one evaluation may write, including the replies that are stored with it. */
export const CHANGE_BYTES_MAX = 8 * 1024 * 1024
/**
 * Every replica applies a write in one turn of its event loop, and needs 5 to 20 µs for each row.
 * Many more would delay the other partitions of its node, and its heartbeats.
 */
export const CHANGED_ROWS_MAX = 20_000

/**
 * Returns the error for a write that exceeds a limit. With `isPartial`, the size is only a lower
 * bound.
 */
export function excessText(
  { rows, bytes }: WriteSize,
  clusterVersion: number,
  isPartial = false
): string | undefined {
  const amount = (count: number): string => `${isPartial ? 'at least ' : ''}${Math.ceil(count)}`
  if (bytes > CHANGE_BYTES_MAX) {
    return (
      `ERR the command's changes and reply together have ${amount(bytes)} bytes; the maximum is ` +
      `${CHANGE_BYTES_MAX}. Nothing was changed`
    )
  }
  // Before that version, removing a range must delete all its pages at once.
  if (rows <= CHANGED_ROWS_MAX || clusterVersion < UNUSED_PAGES_SINCE) return undefined
  return (
    `ERR the command changes ${amount(rows)} keys and pages of collections, where a deleted key ` +
    `counts half; the maximum is ${CHANGED_ROWS_MAX}. Split it into smaller commands. Nothing ` +
    'was changed'
  )
}
