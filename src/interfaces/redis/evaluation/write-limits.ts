import { UNUSED_PAGES_SINCE } from '../../../base/protocol/formats.ts'
import type { WriteSize } from '../engine/rows.ts'

/** The most that one evaluation may write, including the replies that are stored with it. */
export const CHANGE_BYTES_MAX = 8 * 1024 * 1024
/**
 * About as many pages fill CHANGE_BYTES_MAX. Unlike their size, their number is known before they
 * are read.
 */
const CHANGED_PAGES_MAX = 20_000

/**
 * Returns the error for a write that exceeds a limit. With `isPartial`, the size is only a lower
 * bound.
 */
export function excessText(
  { pages, bytes }: WriteSize,
  clusterVersion: number,
  isPartial = false
): string | undefined {
  const amount = (count: number): string => `${isPartial ? 'at least ' : ''}${count}`
  if (bytes > CHANGE_BYTES_MAX) {
    return (
      `ERR the command's changes and reply together have ${amount(bytes)} bytes; the maximum is ` +
      `${CHANGE_BYTES_MAX}. Nothing was changed`
    )
  }
  // Before that version, removing a range must delete all its pages at once.
  if (pages <= CHANGED_PAGES_MAX || clusterVersion < UNUSED_PAGES_SINCE) return undefined
  return (
    `ERR the command changes ${amount(pages)} pages of collections; the maximum is ` +
    `${CHANGED_PAGES_MAX}. Split it into smaller commands. Nothing was changed`
  )
}
