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

/** The numbers, on Linux and on macOS, of errors that Node.js calls "Unknown system error". */
const UNNAMED_ERRORS: ReadonlyMap<unknown, string> = new Map([
  [-122, 'EDQUOT'],
  [-69, 'EDQUOT'],
  [-116, 'ESTALE'],
  [-70, 'ESTALE']
])

/** Returns a code such as `ENOENT`, or an empty string if the error has none. */
export function errorCode(error: unknown): string {
  if (!(isError(error) && 'code' in error)) return ''
  return ('errno' in error && UNNAMED_ERRORS.get(error.errno)) || String(error.code)
}

/** The message of a failed `open`, without the path that Node.js appends. */
export function openErrorMessage(error: unknown): string {
  return errorMessage(error).replace(/, open '.*/s, '')
}
