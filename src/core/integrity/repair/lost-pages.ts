import type { Coroutine } from '../../../base/platform/coroutine.ts'
import { startsWith } from '../../../base/protocol/bytes.ts'
import { HASH_BYTES } from '../../../base/protocol/keys/record.ts'
import { BackupRows, CUT_ROW, isSavedRow, savedKey } from '../../state/backup/rows.ts'
import { isPageRow, ownerRowOf } from '../../state/redis/pages.ts'
import { MultisetHash } from '../../state/rows/multiset-hash.ts'
import { keyText, META_KEY } from '../../state/rows/row-keys.ts'
import type { Table } from '../../state/rows/rows.ts'
import { encodeMeta, type Meta } from '../../state/saved-state/meta.ts'
import type { FlushedRows } from '../../storage/cache/flushed-rows.ts'
import { flushedMeta } from './meta-rules.ts'
import type { RowVersion } from './row-hashes.ts'

/**
 * Deletes damaged pages of Redis values, and returns the keys that own them. A command that needs
 * such a page then fails, and the key can be deleted as usual. It also deletes damaged rows that
 * backups have saved, and ends those backups. This changes the hash of the partition, so the log
 * must have no other member. All other rows must be proven intact.
 */
export function* dropLostPages(
  rows: FlushedRows,
  lost: readonly RowVersion[]
): Coroutine<readonly Uint8Array[]> {
  const meta = flushedMeta(rows) as Meta
  const dataHash = lost.reduce(
    (sum, { hash }) => sum.minus(hash ?? new MultisetHash()),
    meta.dataHash
  )
  const keys = lost.map(({ key }) => key)
  const writes = keys.map((key) => ({ key, value: undefined as Uint8Array | undefined }))
  const table: Table = {
    get: (key) => rows.get(key)?.value,
    set: (key, value) => writes.push({ key, value })
  }
  if (keys.some(isSavedRow)) endBackups(new BackupRows(table, dataHash), keys)
  yield* rows.write([...writes, { key: META_KEY, value: encodeMeta({ ...meta, dataHash }) }])
  const owners = keys.filter(isPageRow).flatMap((key) => rows.get(ownerRowOf(key))?.value ?? [])
  return [...new Map(owners.map((row) => [keyText(row), row.subarray(HASH_BYTES)])).values()]
}

function endBackups(backups: BackupRows, lost: readonly Uint8Array[]): void {
  for (const backup of backups.registry.backups) {
    const prefix = savedKey(backup.position, CUT_ROW)
    if (lost.some((key) => startsWith(key, prefix))) backup.expiresAt = 0
  }
  backups.saveRegistry()
}
