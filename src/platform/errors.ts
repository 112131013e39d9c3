/**
 * Also recognizes errors of another realm. Under Jest and `node:vm`, the errors that Node.js itself
 * throws fail `instanceof Error`.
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
