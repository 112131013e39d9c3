/** The most that one evaluation may write, including the replies that are stored with it. */
export const CHANGE_BYTES_MAX = 8 * 1024 * 1024

/**
 * Returns the error for a write that is too large. With `isPartial`, the size is only a lower
 * bound.
 */
export function excessText(bytes: number, isPartial = false): string | undefined {
  if (bytes <= CHANGE_BYTES_MAX) return undefined
  return (
    `ERR the command's messages, changes and reply together have ${isPartial ? 'at least ' : ''}` +
    `${bytes} bytes; the maximum is ${CHANGE_BYTES_MAX}. Nothing was changed`
  )
}

export const TOO_MANY_MESSAGES =
  `ERR a script or transaction can publish a maximum of ${CHANGE_BYTES_MAX} bytes, including the ` +
  'names of the channels; split it into smaller ones. Nothing was changed or published'

/** Clients recognize the text of Redis. */
export const READ_ONLY = "READONLY You can't write against a read only replica."
