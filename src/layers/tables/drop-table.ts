import { invalid } from '../../base/protocol/errors.ts'
import type { KeyMesh } from '../../client/api/api.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { checkNames } from '../../client/calls/arguments.ts'
import { refuseInTransaction } from '../../client/calls/enclosing.ts'
import { checkVersion, internalsOf } from '../../client/calls/internals.ts'
import { bytes } from '../../client/codecs/codecs.ts'
import { isClaimed } from '../../client/keys/claim-prefix.ts'
import type { OpenOptions } from './api.ts'
import { DESCRIPTOR_CODEC, descriptorKey, LAYOUT, PREFIX_DEFAULT, type Store } from './catalogue.ts'
import { Layout } from './layout.ts'
import { withMigrationTimeout } from './migration.ts'
import { describeCell } from './row.ts'
import {
  FENCE,
  purgeDropped,
  readTombstone,
  TOMBSTONE_CODEC,
  tombstoneKey,
  tombstoneOf
} from './tombstones.ts'

/**
 * Removes a table with its rows and indexes, and resolves with whether it existed. Processes that
 * have it open get `not_found`. If this call is interrupted, call it again.
 * @example
 * await dropTable(kv, 'orders')
 */
export async function dropTable<V>(
  kv: KeyMesh<V>,
  name: string,
  options: Omit<OpenOptions, 'migrate' | 'lazy'> = {}
): Promise<boolean> {
  if (typeof kv?.namespace !== 'function') {
    throw invalid(`dropTable needs the result of "await connect()", not ${describeCell(kv)}`)
  }
  if (typeof name !== 'string') {
    throw invalid(`dropTable needs the name of a table, not ${describeCell(name)}`)
  }
  checkVersion(kv, 'client')
  checkNames(options, ['prefix', 'signal', 'timeout'])
  refuseInTransaction(internalsOf(kv, 'dropTable()').context, 'dropTable')
  const { prefix = PREFIX_DEFAULT, ...call } = options
  if (!(await isClaimed(kv, prefix, LAYOUT, call))) return false
  return await dropStoredTable(kv.namespace(prefix, { codec: bytes }), name, call)
}

/** Also resolves with true if it has only completed an interrupted drop. */
export async function dropStoredTable(
  store: Store,
  name: string,
  call: CallOptions
): Promise<boolean> {
  const options = withMigrationTimeout(call)
  const wasListed = await unlist(store, name, options)
  return (await purgeDropped(store, name, options)) || wasListed
}

/** Ends the table in one transaction, after which no write to it can commit. */
function unlist(store: Store, name: string, options: CallOptions): Promise<boolean> {
  return store.transaction(
    async (tx) => {
      const value = await tx.get(descriptorKey(name))
      if (value === undefined) return false
      const descriptor = DESCRIPTOR_CODEC.decode(value)
      const tombstone = tombstoneOf(descriptor, await readTombstone(tx, name))
      const layout = new Layout(name, descriptor)
      tx.delete(descriptorKey(name))
      tx.put(tombstoneKey(name), TOMBSTONE_CODEC.encode(tombstone))
      for (const shard of layout.shards) tx.put(layout.versionKey(shard), FENCE)
      return true
    },
    { ...options, allowLowDisk: true }
  )
}
