import { isError } from '../../base/platform/errors.ts'
import { utf8Text } from '../../base/protocol/bytes.ts'
import type { ReadRecord } from '../../base/protocol/reads/read.ts'
import { isSameData } from '../../client/codecs/same-data.ts'

// HTTP and the command line have no codec. Their conditions compare values as the client's default
// codec reads them, as JSON or else as text, except that no number is ever rounded.

/** A double holds every number that has neither so many digits nor such an exponent. */
const MAY_BE_ROUNDED = /[\d.]{16}|e[+-]?\d{3}/i

export function isSameJsonOrText({ value }: Pick<ReadRecord, 'value'>, other: Uint8Array): boolean {
  const [first, second] = [utf8Text(value), utf8Text(other)]
  if (first === undefined || second === undefined) return false
  try {
    return isSameData(contentOf(first), contentOf(second))
  } catch (error) {
    // JSON that is nested deeply enough to overflow the stack equals only its own bytes.
    if (isError(error) && error.name === 'RangeError') return false
    throw error
  }
}

function contentOf(text: string): unknown {
  const json = text.replace(/^\ufeff/, '')
  try {
    const value: unknown = JSON.parse(json, MAY_BE_ROUNDED.test(json) ? keepDigits : undefined)
    // The text `1.10` may be a version, which is not `1.1`.
    return typeof value === 'number' ? digitsOf(json.trim()) : value
  } catch (error) {
    if (isError(error) && error.name === 'SyntaxError') return text
    throw error
  }
}

function keepDigits(_name: string, value: unknown, { source = '' } = {}): unknown {
  return typeof value === 'number' && MAY_BE_ROUNDED.test(source) ? digitsOf(source) : value
}

/** Stands for a number as it was written. No JSON value is a set, so none equals it. */
const digitsOf = (number: string): unknown => new Set([number])
