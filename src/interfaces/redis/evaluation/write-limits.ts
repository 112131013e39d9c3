/** The most that one evaluation may write, including the replies that are stored with it. */
export const CHANGE_BYTES_MAX = 8 * 1024 * 1024

/**
 * Returns the error for a write that is too large. With `isPartial`, the size is only a lower
 * bound.
 */
export function excessText(bytes: number, isPartial = false): string | undefined {
  if (bytes <= CHANGE_BYTES_MAX) return undefined
  return (
    `ERR the command's changes and reply together have ${isPartial ? 'at least ' : ''}${bytes} ` +
    `bytes; the maximum is ${CHANGE_BYTES_MAX}. Nothing was changed`
  )
}
