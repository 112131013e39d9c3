import { equalBytes } from '../../base/protocol/bytes.ts'
import { errorOf } from '../../base/protocol/errors.ts'
import type { Check, Tx } from '../../client/api/api.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { outsideTransactions } from '../../client/operations/callback-context.ts'
import { type Descriptor, type Index, isMaintained } from './catalogue.ts'
import { type Address, EMPTY, type IndexKeys } from './layout.ts'
import { ROW_CODEC, type Row } from './row.ts'
import type { StoredTable } from './stored-table.ts'
import { duplicateIn } from './unique-values.ts'

/** The change of one row. Undefined stands for a row that does not exist. */
export interface RowChange {
  readonly table: StoredTable
  /**
   * Determines which indexes are updated. The commit fails unless the shard has this descriptor's
   * version.
   */
  readonly descriptor: Descriptor
  readonly address: Address
  /** The old row as it is stored, without the table's `upgrade` function applied. */
  readonly before: Row | undefined
  readonly after: Row | undefined
}

/** A write without a value is a deletion. */
type Write = readonly [key: Uint8Array, value?: Uint8Array]

/**
 * Writes a row in one request, without reading. If a key is taken or the descriptor is outdated,
 * writes nothing and resolves with false. Set `replaces` only for a table without indexes.
 */
export async function writeBlindly(
  table: StoredTable,
  row: Row,
  { replaces }: { readonly replaces: boolean },
  options: CallOptions
): Promise<boolean> {
  const { descriptor, layout } = table
  const address = layout.addressOf(row)
  const checks: Check<Uint8Array>[] = [table.versionCheck(address.shard, descriptor)]
  const ops = [{ put: address.key, value: ROW_CODEC.encode(row) }]
  if (!replaces) checks.push({ key: address.key, exists: false })
  for (const index of descriptor.indexes.filter(isMaintained)) {
    const keys = layout.indexKeys(index, address, row)
    if ('code' in keys) return false
    ops.push({ put: keys.entry, value: EMPTY })
    if (keys.claim === undefined) continue
    checks.push({ key: keys.claim, exists: false })
    ops.push({ put: keys.claim, value: address.id })
  }
  return (await table.store.txn({ if: checks, ops }, options)).committed
}

/** Adds a row and its index entries to a transaction. If it rejects, it has added nothing. */
export async function writeRow(tx: Tx<Uint8Array>, change: RowChange): Promise<void> {
  const { descriptor, address, after } = change
  const row: Write = after === undefined ? [address.key] : [address.key, ROW_CODEC.encode(after)]
  const indexes = descriptor.indexes.filter(isMaintained)
  const entries = await Promise.all(indexes.map((index) => indexWrites(tx, change, index)))
  // Write the row before its index entries. Only the row can be too large, and that error must
  // leave no partial write.
  for (const [key, value] of [row, ...entries.flat()]) {
    if (value === undefined) tx.delete(key)
    else tx.put(key, value)
  }
}

async function indexWrites(tx: Tx<Uint8Array>, change: RowChange, index: Index): Promise<Write[]> {
  const { table, address, before, after } = change
  const old = table.layout.heldKeys(index, address, before)
  const next = after && table.layout.indexKeys(index, address, after)
  if (next !== undefined && 'code' in next) return await refuse(tx, change, index, errorOf(next))
  const isSame = old !== undefined && next !== undefined && equalBytes(old.entry, next.entry)
  // Skip an unchanged entry only if the index is ready. During a build the entry may not exist yet,
  // and the builder skips rows that have changed.
  if (isSame && index.state === 'ready') return []
  const writes = old === undefined || isSame ? [] : await removals(tx, index, address, old)
  if (next === undefined) return writes
  writes.push([next.entry, EMPTY])
  if (next.claim === undefined) return writes
  const owner = await tx.getEntry(next.claim)
  if (owner === undefined) return [...writes, [next.claim, address.id]]
  // Allow the write if the indexed value is unchanged or this row owns it. Duplicates that predate
  // the index are reported by the index build.
  if (isSame || equalBytes(owner.value, address.id)) return writes
  return await refuse(tx, change, index, duplicateIn(table.name, index, after as Row, owner))
}

async function removals(
  tx: Tx<Uint8Array>,
  index: Index,
  { id }: Address,
  { entry, claim }: IndexKeys
): Promise<Write[]> {
  if (claim === undefined) return [[entry]]
  // Delete the claim on the unique value only if this row owns it. While the index is being built,
  // another row with the same value may be the owner.
  const isOwner = index.state === 'ready' || equalBytes((await tx.get(claim)) ?? EMPTY, id)
  return isOwner ? [[entry], [claim]] : [[entry]]
}

/**
 * Handles a row that violates `index`. Throws `error`, unless the index has been dropped meanwhile.
 */
async function refuse(
  tx: Tx<Uint8Array>,
  { table, address }: RowChange,
  index: Index,
  error: Error
): Promise<Write[]> {
  await table.reload(tx)
  if (table.maintains(index)) throw error
  // The index was dropped. Raise the shard's version before writing, so that queries stop using the
  // index; they would miss this row, which gets no entry.
  await outsideTransactions(() => table.raiseShards([address.shard], { signal: tx.signal }))
  return []
}
