import { isError } from '../../base/platform/errors.ts'
import { jsonOrText } from '../../client/codecs/codecs.ts'
import { formatCount } from '../progress.ts'
import { MAY_BE_JSON } from './json.ts'
import { KeyTally } from './key-tally.ts'
import type { KeyRecord } from './record.ts'

const CLIENT_CODEC = jsonOrText()

/**
 * Finds text that the client would not read as a string, but that may be meant as JSON: the CSV
 * cell `1.10`, or a string that holds JSON with spaces, as an export writes it.
 */
export class MisreadText {
  readonly #keys = new KeyTally()

  add({ key, value, text, mayBeExported }: KeyRecord): void {
    if (text === undefined || mayBeExported || !MAY_BE_JSON.test(text) || isString(value)) return
    this.#keys.add(key)
  }

  warning(): string | undefined {
    const { count, examples } = this.#keys
    if (count === 0) return undefined
    return (
      `the client will read ${formatCount(count, 'text value')} as JSON, as it reads ` +
      `1.10 as the number 1.1: ${examples}. To store text as strings, import with --strings, ` +
      'unless the file is an export'
    )
  }
}

function isString(value: Uint8Array): boolean {
  try {
    return typeof CLIENT_CODEC.decode(value) === 'string'
  } catch (error) {
    // The text is a number with too many digits, or nested too deeply.
    if (isError(error) && error.name === 'RangeError') return false
    throw error
  }
}
