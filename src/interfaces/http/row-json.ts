import { Buffer } from 'node:buffer'

/**
 * Serializes a row or a cell. Dates become ISO text, and bytes become `{"base64":"…"}`. Numbers
 * that a JSON reader would round or reject become strings.
 */
export function rowJson(value: unknown): string {
  return JSON.stringify(value, (_, part: unknown) => {
    if (typeof part === 'bigint')
      return Number.isSafeInteger(Number(part)) ? Number(part) : `${part}`
    if (typeof part === 'number' && !Number.isFinite(part)) return String(part)
    return part instanceof Uint8Array ? { base64: Buffer.from(part).toString('base64') } : part
  }).replace(/\p{Cc}/gu, (control) => `\\u00${control.charCodeAt(0).toString(16)}`)
}
