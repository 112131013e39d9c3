import { CURSORS } from '../../base/protocol/backup/copy-target.ts'
import { startsWith, utf8 } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { PREFIX_LENGTH_MAX } from '../../client/keys/claim-prefix.ts'

const REDIS_PREFIXES = ['redis:', '{redis:'].map(utf8)

export const REDIS_ADVICE = 'only a standby or a backup can copy Redis keys'

export const overlaps = (a: Uint8Array, b: Uint8Array): boolean =>
  startsWith(a, b) || startsWith(b, a)

export const quote = (key: Uint8Array): string => JSON.stringify(new TextDecoder().decode(key))

/** Returns a copy of the prefix. Throws invalid_argument. */
export function checkPrefix(prefix: Uint8Array): Uint8Array {
  if (prefix.length === 0) throw invalid('the prefix is empty; use a standby to copy all keys')
  if (prefix.length > PREFIX_LENGTH_MAX)
    throw invalid(`the prefix has ${prefix.length} bytes; the maximum is ${PREFIX_LENGTH_MAX}`)
  if (REDIS_PREFIXES.some((redis) => overlaps(prefix, redis)))
    throw invalid(`the prefix ${quote(prefix)} can select Redis keys; ${REDIS_ADVICE}`)
  if (overlaps(prefix, CURSORS))
    throw invalid(`the prefix ${quote(prefix)} overlaps ${quote(CURSORS)}, which holds the cursors`)
  return new Uint8Array(prefix)
}
