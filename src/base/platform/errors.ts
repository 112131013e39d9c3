/**
 * Like `instanceof Error`, but also recognizes errors of another realm, such as those that Node.js
 * itself throws under Jest and `node:vm`.
 */
export function isError(value: unknown): value is Error {
  return value instanceof Error || Object.prototype.toString.call(value) === '[object Error]'
}

export function errorMessage(error: unknown): string {
  return isError(error) ? error.message : String(error)
}

/** Returns a code such as `ENOENT`, or an empty string if the error has none. */
export function errorCode(error: unknown): string {
  return isError(error) && 'code' in error ? String(error.code) : ''
}

/** The message of a failed `open`, without the path that Node.js appends. */
export function openErrorMessage(error: unknown): string {
  return errorMessage(error).replace(/, open '.*/s, '')
}
