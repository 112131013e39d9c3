import type { Coroutine } from '../../../../base/platform/coroutine.ts'
import { HASH_BYTES } from '../../../../base/protocol/key-record.ts'
import { encodeMeta, type Meta } from '../../../state/meta.ts'
import { MultisetHash } from '../../../state/multiset-hash.ts'
import { ownerRowOf } from '../../../state/redis/pages.ts'
import { META_KEY } from '../../../state/row-keys.ts'
import type { FlushedRows } from '../../../storage/cache/flushed-rows.ts'
import { flushedMeta } from './meta-rules.ts'
import type { RowVersion } from './row-hashes.ts'

/**
 * Deletes damaged pages of Redis values, and returns the keys that own them. A command that needs
 * such a page then fails, and the key can be deleted as usual. This changes the hash of the
 * partition, so the log must have no other member. All other rows must be proven intact.
 */
export function* dropLostPages(
  rows: FlushedRows,
  pages: readonly RowVersion[]
): Coroutine<readonly string[]> {
  const meta = flushedMeta(rows) as Meta
  const dataHash = pages.reduce(
    (sum, { hash }) => sum.minus(hash ?? new MultisetHash()),
    meta.dataHash
  )
  const deletes = pages.map(({ key }) => ({ key, value: undefined }))
  yield* rows.write([...deletes, { key: META_KEY, value: encodeMeta({ ...meta, dataHash }) }])
  const owners = pages.flatMap(({ key }) => rows.get(ownerRowOf(key))?.value ?? [])
  return [...new Set(owners.map((row) => new TextDecoder().decode(row.subarray(HASH_BYTES))))]
}
