import { concatBytes, utf8 } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { MARKER } from '../../client/claim-prefix.ts'
import { internalsOf } from '../../client/internals.ts'
import type { Grant } from './api.ts'
import { type Descriptor, descriptorKey, initialDescriptor, isMaintained } from './catalogue.ts'
import type { Source } from './executor.ts'
import { Layout } from './layout.ts'
import { checkQuery } from './query.ts'
import { checkObject, describeNames } from './row.ts'
import { RowSchema } from './row-schema.ts'
import type { TableOpener } from './table-opener.ts'

export async function grantRows(source: Source, columns: unknown): Promise<Grant> {
  return grantOf(source.table, await grantedPrefixes(source, columns))
}

/**
 * Lets a visitor wait for a table. It covers no rows, because the table may be created with another
 * key, and the same prefixes would then select other people's rows.
 */
export function grantMissingTable(opener: TableOpener, columns: unknown): Grant {
  const { name, definition } = opener
  const descriptor = initialDescriptor(name, definition)
  encodeLeadingColumns({ name, descriptor }, new RowSchema(name, definition), columns)
  return grantOf(opener, [])
}

/** As a prefix, the key of the descriptor would cover the tables whose names begin with `name`. */
function grantOf(
  { store, name }: Pick<TableOpener, 'store' | 'name'>,
  prefixes: readonly Uint8Array[]
): Grant {
  const { namespace } = internalsOf(store, 'openTables()')
  return [
    ...[MARKER, descriptorKey(name)].map((key) => ({ key: namespace.fullKey(key) })),
    ...prefixes.map((prefix) => namespace.range({ prefix }).prefix)
  ]
}

/**
 * Returns the prefixes within the store that a reader of the rows with these leading key columns
 * needs. They cover no other row, now or later: no encoded value is a prefix of another, and
 * neither the id of an index nor the tag of a dropped table is used again.
 */
async function grantedPrefixes(source: Source, columns: unknown): Promise<Uint8Array[]> {
  const { table, reader } = source
  const { layout } = table
  const values = encodeLeadingColumns(table, source.schema, columns)
  await table.reload(reader)
  const shards = layout.shardsOf((column) => values.get(column))
  const narrow = (prefixes: readonly Uint8Array[], order: readonly string[]): Uint8Array[] => {
    const leading = order.slice(0, values.size).flatMap((column) => values.get(column) ?? [])
    return leading.length < values.size ? [] : prefixes.map((one) => concatBytes([one, ...leading]))
  }
  const { key, indexes } = table.descriptor
  const rows = shards.map((shard) => layout.rowPrefix(shard))
  return [
    utf8(layout.allVersions),
    ...narrow(rows, key),
    ...indexes.filter(isMaintained).flatMap((index) => {
      const entries = shards.map((shard) => layout.entryPrefix(index, shard))
      return narrow([...entries, ...layout.claimPrefixes(index, shards)], index.on)
    })
  ]
}

/** A missing value or a range is an error, because it must never widen a grant. */
function encodeLeadingColumns(
  table: { readonly name: string; readonly descriptor: Descriptor },
  schema: RowSchema,
  input: unknown
): Map<string, Uint8Array> {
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
  const values = new Map(names.map((name) => [name, layout.encodeKeyColumn(where, name)]))
  schema.checkQuery(checkQuery({ where }), columns)
  return values
}
