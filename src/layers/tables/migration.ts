import type { KeyMeshError } from '../../base/protocol/errors.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { allEnded, ignoring } from '../../client/calls/rejections.ts'
import { isCopiedStore } from '../../client/keys/copy-cursors.ts'
import { Backfill } from './backfill.ts'
import {
  checkCompatible,
  extendDescriptor,
  type Index,
  indexNamed,
  isMaintained,
  readCatalogue,
  type Store
} from './catalogue.ts'
import { completeRows, needsCompletion } from './completion.ts'
import type { Definition } from './definition.ts'
import { DuplicateError, IndexDroppedError } from './errors.ts'
import { inBatches, readerOf } from './reader.ts'
import { StoredTable } from './stored-table.ts'
import type { OpenTable } from './table-transaction.ts'

// Every step here can be repeated, by any process, and none takes a lock.

/** The default timeout of each request, long enough for an index build to survive a failover. */
const TIMEOUT_MS = 30_000
const SHARDS_AT_ONCE = 4
const DELETES_AT_ONCE = 256
const DUPLICATES_SHOWN_MAX = 10

export const withMigrationTimeout = (call: CallOptions): CallOptions => ({
  ...call,
  timeout: call.timeout ?? TIMEOUT_MS
})

/** Adds the definition's columns and indexes to the catalogue, and builds the indexes. */
export async function migrate(
  table: StoredTable,
  definition: Definition,
  call: CallOptions
): Promise<void> {
  const options = withMigrationTimeout(call)
  await table.change((stored) => {
    checkCompatible(table.name, stored, definition)
    return extendDescriptor(stored, definition)
  }, options)
  for (const { name } of definition.indexes) {
    const index = indexNamed(table.descriptor, name)
    if (index === undefined) throw new IndexDroppedError(table.name, name)
    if (index.state === 'building') await build(table, index, options)
  }
}

/** A copy keeps its source's descriptor. New columns work without it, but indexes do not. */
export async function migrateUnlessCopied(
  open: OpenTable,
  definition: Definition,
  call: CallOptions
): Promise<void> {
  const { table } = open
  const options = withMigrationTimeout(call)
  await table.reload(readerOf(table.store, options))
  const { store, descriptor } = table
  checkCompatible(table.name, descriptor, definition)
  const due = definition.indexes.find(({ name }) => indexNamed(descriptor, name)?.state !== 'ready')
  const isIncomplete = needsCompletion(descriptor, definition)
  if (due === undefined) {
    if (!isIncomplete && !extendDescriptor(descriptor, definition)) return
    if (await isCopiedStore(store, options)) return
  }
  // This precedes the builds, which then index the completed rows and find their duplicates.
  if (isIncomplete) await completeRows(open, definition, options)
  await migrate(table, definition, options)
}

/** Resolves with false if there is no such index. Also completes drops that were interrupted. */
export async function dropIndex(
  table: StoredTable,
  name: string,
  call: CallOptions
): Promise<boolean> {
  const options = withMigrationTimeout(call)
  await table.reload(readerOf(table.store, options))
  const named = table.descriptor.indexes.filter((index) => index.name === name)
  for (const index of named)
    await setState(table, index, { from: ['building', 'ready'], to: 'dropping' }, options)
  await purge(table, options)
  return named.length > 0
}

/** Completes the drops of indexes that were interrupted, in all tables of the store. */
export async function purgeAllIndexes(store: Store, options: CallOptions): Promise<void> {
  for (const [name, { indexes }] of await readCatalogue(store, options)) {
    if (indexes.every(isMaintained)) continue
    // The drop of a table deletes the keys of all its indexes.
    const purging = StoredTable.open(store, name, options).then((table) => purge(table, options))
    await purging.catch(ignoring('not_found'))
  }
}

async function build(table: StoredTable, index: Index, options: CallOptions): Promise<void> {
  await table.raiseShards(table.layout.shards, options)
  const violations = await backfill(table, index, options)
  const to = violations.length > 0 ? 'dropping' : 'ready'
  await setState(table, index, { from: ['building'], to }, options)
  await purge(table, options)
  // Test the index's state rather than `violations`: the rows may have been corrected since, and
  // another process may have finished the build.
  if (!table.maintains(index)) throw buildError(table.name, index.name, violations)
}

async function backfill(
  table: StoredTable,
  index: Index,
  options: CallOptions
): Promise<readonly KeyMeshError[]> {
  const violations: KeyMeshError[] = []
  for await (const shards of inBatches(table.layout.shards, SHARDS_AT_ONCE)) {
    const runs = shards.map((shard) => new Backfill(table, index, shard, options).run())
    if (violations.push(...(await allEnded(runs)).flat()) >= DUPLICATES_SHOWN_MAX) break
  }
  return violations
}

function buildError(table: string, index: string, violations: readonly KeyMeshError[]): Error {
  const [first = new IndexDroppedError(table, index)] = violations
  if (!(first instanceof DuplicateError)) return first
  const list = violations.slice(0, DUPLICATES_SHOWN_MAX).map(({ message }) => message)
  return new DuplicateError(
    `the unique index ${index} of the table ${table} was not created: ${list.join('; ')}`,
    { table, index, revision: first.revision }
  )
}

/** Changes the state of the index, if it is one of `from`. */
function setState(
  table: StoredTable,
  { id }: Index,
  { from, to }: { readonly from: readonly Index['state'][]; readonly to: Index['state'] },
  options: CallOptions
): Promise<void> {
  return table.change((stored) => {
    const at = stored.indexes.findIndex((index) => index.id === id && from.includes(index.state))
    const index = stored.indexes[at]
    return index && { ...stored, indexes: stored.indexes.with(at, { ...index, state: to }) }
  }, options)
}

/** Deletes the keys of dropped indexes, and then removes those indexes from the catalogue. */
async function purge(table: StoredTable, options: CallOptions): Promise<void> {
  const { store, layout, descriptor } = table
  for (const index of descriptor.indexes.filter(({ state }) => state === 'dropping')) {
    // Give all shards the new descriptor version, so that nobody can add keys to the index any
    // more.
    await table.raiseShards(layout.shards, options)
    const entries = readerOf(store, options).scan({ prefixes: [layout.indexPrefix(index)] })
    for await (const batch of inBatches(entries, DELETES_AT_ONCE)) {
      await Promise.all(batch.map(({ keyBytes }) => store.delete(keyBytes, options)))
    }
    await table.change((stored) => {
      const indexes = stored.indexes.filter(({ id }) => id !== index.id)
      return indexes.length < stored.indexes.length ? { ...stored, indexes } : undefined
    }, options)
  }
}
