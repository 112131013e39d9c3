import { utf8Text } from '../../base/protocol/bytes.ts'
import type { TuplePart } from '../../client/api/key-api.ts'
import { decodeTuple } from '../../client/codecs/tuple.ts'

const SPACE = 0x20

/**
 * Writes a tuple, after any namespace of text, as `invoice:["ada", 1001]`. Returns undefined for
 * other keys. The text may contain invisible characters.
 */
export function displayTuple(key: Uint8Array): string | undefined {
  // Each type of part is a control character. Alone at the end, it is more likely a counter.
  const start = key.findIndex((byte) => byte < SPACE)
  if (start < 0 || start === key.length - 1) return undefined
  // Any eight bytes of text after the type of a number would pass for that number.
  if (!key.includes(0) && /\P{Cc}/u.test(utf8Text(key.subarray(start)) ?? '')) return undefined
  const namespace = utf8Text(key.subarray(0, start))
  if (namespace === undefined) return undefined
  const parts = decodeTuple(key.subarray(start))
  if (!parts.every((part) => part !== undefined)) return undefined
  return `${namespace}[${parts.map(displayPart).join(', ')}]`
}

function displayPart(part: TuplePart): string {
  if (part instanceof Date) return `Date(${part.toJSON()})`
  if (part instanceof Uint8Array) return `Uint8Array [${part.join(', ')}]`
  if (typeof part === 'bigint') return `${part}n`
  return typeof part === 'string' ? JSON.stringify(part) : String(part)
}
