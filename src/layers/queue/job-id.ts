/** Returns the time at which a job was first due, unless `newJobId` has not made its id. */
export const dueTimeOf = (id: string): number | undefined =>
  /^[0-9a-f]{32}(:|$)/.test(id) ? Number.parseInt(id.slice(0, 12), 16) : undefined

/**
 * A job that was written as a plain key can have a binary id, whose text has lone surrogates. URLs
 * and arguments cannot carry those, so they get U+FFFD and the four hex digits instead.
 */
export const escapeId = (id: string): string =>
  id.replace(/\p{Cs}|\ufffd(?=[\da-f]{4})/gu, (unit) => `\ufffd${unit.charCodeAt(0).toString(16)}`)

export const unescapeId = (text: string): string =>
  text.replace(/\ufffd([\da-f]{4})/g, (_, digits: string) =>
    String.fromCharCode(Number.parseInt(digits, 16))
  )
