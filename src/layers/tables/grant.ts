import {
  type GrantedTable,
  grantedTags,
  metadataOf,
  prefixesOf,
  type RowGrant
} from '../../base/protocol/access/row-grants.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { internalsOf } from '../../client/calls/internals.ts'
import { MARKER } from '../../client/keys/claim-prefix.ts'
import type { Grant } from './api.ts'
import { type Descriptor, descriptorKey, initialDescriptor, isMaintained } from './catalogue.ts'
import type { Source } from './executor.ts'
import { Layout } from './layout.ts'
import { checkQuery } from './query.ts'
import { checkObject, describeNames } from './row.ts'
import { RowSchema } from './row-schema.ts'
import type { TableOpener } from './table-opener.ts'
import { numberOf } from './tombstones.ts'

export async function grantRows(source: Source, columns: unknown): Promise<Grant> {
  const { table, schema, reader } = source
  const values = encodeLeadingColumns(table, schema, columns)
  await table.reload(reader)
  const { prefix } = internalsOf(table.store, 'openTables()').namespace.range({ prefix: '' })
  const rows = {
    table: grantedTable(prefix.slice(), table.name, table.descriptor, values.length),
    values
  }
  const prefixes = prefixesOf(rows, grantedTags(rows, table.descriptor.tags))
  return [...singleKeys(table, rows), metadataOf(rows.table).prefix, ...prefixes]
}

/**
 * Lets a visitor wait for a table. It covers no rows, because the table may be created with another
 * key, and the same prefixes would then select other people's rows.
 */
export function grantMissingTable(opener: TableOpener, columns: unknown): Grant {
  const { name, definition } = opener
  const descriptor = initialDescriptor(name, definition)
  encodeLeadingColumns({ name, descriptor }, new RowSchema(name, definition), columns)
  return singleKeys(opener)
}

/**
 * As a prefix, the key of the descriptor would cover the tables whose names begin with `name`. With
 * `rows`, `issueToken` can write the grant in its compact form.
 */
function singleKeys({ store, name }: Pick<TableOpener, 'store' | 'name'>, rows?: RowGrant): Grant {
  const { namespace } = internalsOf(store, 'openTables()')
  return [
    { key: namespace.fullKey(MARKER) },
    { key: namespace.fullKey(descriptorKey(name)), ...(rows && { rows }) }
  ]
}

/** Includes only the indexes that begin with the granted columns. */
export function grantedTable(
  store: Uint8Array,
  name: string,
  { key, shardBy, tags, indexes }: Descriptor,
  columns: number
): GrantedTable {
  const granted = key.slice(0, columns)
  const positionsOf = (names: readonly string[]): number[] =>
    names.every((one) => granted.includes(one)) ? names.map((one) => granted.indexOf(one)) : []
  return {
    store,
    name,
    firstTag: numberOf(tags[0] as string),
    shards: tags.length,
    columns,
    shardBy: positionsOf(shardBy),
    indexes: indexes.filter(isMaintained).flatMap(({ id, on, unique }) => {
      const order = positionsOf(on.slice(0, columns))
      const isInShard = tags.length === 1 || shardBy.every((column) => on.includes(column))
      const place = isInShard ? 'in-shard' : 'hashed'
      return order.length < columns ? [] : { id, order, claims: unique ? place : 'none' }
    })
  }
}

/** A missing value or a range is an error, because it must never widen a grant. */
function encodeLeadingColumns(
  table: { readonly name: string; readonly descriptor: Descriptor },
  schema: RowSchema,
  input: unknown
): Uint8Array[] {
  const where = checkObject(input, 'the argument of grant()')
  const { key, columns } = table.descriptor
  const names = Object.keys(where)
  const leading = key.slice(0, names.length)
  if (names.length === 0 || !names.every((name) => leading.includes(name))) {
    throw invalid(
      `grant() needs the first column or columns of the key ${describeNames(key)} of the table ` +
        `${table.name}, not ${describeNames(names)}`
    )
  }
  const layout = new Layout(table.name, table.descriptor)
  const values = leading.map((name) => layout.encodeKeyColumn(where, name))
  schema.checkQuery(checkQuery({ where }), columns)
  return values
}
