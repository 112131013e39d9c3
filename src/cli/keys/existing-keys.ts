import type { KeyMesh } from '../../client/api/api.ts'
import { hasCode } from '../../client/calls/promises.ts'
import { formatCount } from '../progress.ts'

/** A question should not wait for a scan of millions of keys. */
const COUNTED_KEYS_MAX = 10_000

/**
 * Says how many keys begin with `prefix`, as in "3 keys". Resolves with undefined for none. A key
 * in quarantine fails every scan of its partition, and must not prevent the restore that replaces
 * it.
 */
export async function describeExistingKeys(
  kv: KeyMesh<Uint8Array>,
  prefix: Uint8Array,
  signal: AbortSignal
): Promise<string | undefined> {
  let count = 0
  try {
    for await (const _ of kv.scan({ prefix, keysOnly: true, limit: COUNTED_KEYS_MAX + 1, signal }))
      count++
  } catch (error) {
    if (hasCode(error, 'unavailable')) return 'an unknown number of keys'
    throw error
  }
  if (count > COUNTED_KEYS_MAX) return `more than ${formatCount(COUNTED_KEYS_MAX, 'key')}`
  return count === 0 ? undefined : formatCount(count, 'key')
}
