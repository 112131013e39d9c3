import { concatBytes, utf8 } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { MARKER } from '../../client/claim-prefix.ts'
import { descriptorKey, isMaintained } from './catalogue.ts'
import type { Source } from './executor.ts'
import { checkQuery } from './query.ts'
import { checkObject, describeNames } from './row.ts'

/**
 * Returns the prefixes within the store that a reader of the rows with these leading key columns
 * needs. They cover no other row, now or later: no encoded value is a prefix of another, and
 * neither the id of an index nor the tag of a dropped table is used again.
 */
export async function grantedPrefixes(source: Source, columns: unknown): Promise<Uint8Array[]> {
  const { table, reader } = source
  const { layout } = table
  const values = encodeLeadingColumns(source, columns)
  await table.reload(reader)
  const shards = layout.shardsOf((column) => values.get(column))
  const narrow = (prefixes: readonly Uint8Array[], order: readonly string[]): Uint8Array[] => {
    const leading = order.slice(0, values.size).flatMap((column) => values.get(column) ?? [])
    return leading.length < values.size ? [] : prefixes.map((one) => concatBytes([one, ...leading]))
  }
  const { key, indexes } = table.descriptor
  const rows = shards.map((shard) => layout.rowPrefix(shard))
  return [
    ...[MARKER, descriptorKey(table.name), layout.allVersions].map((prefix) => utf8(prefix)),
    ...narrow(rows, key),
    ...indexes.filter(isMaintained).flatMap((index) => {
      const entries = shards.map((shard) => layout.entryPrefix(index, shard))
      return narrow([...entries, ...layout.claimPrefixes(index, shards)], index.on)
    })
  ]
}

/** A missing value or a range is an error, because it must never widen a grant. */
function encodeLeadingColumns({ table, schema }: Source, input: unknown): Map<string, Uint8Array> {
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
  const values = new Map(names.map((name) => [name, table.layout.encodeKeyColumn(where, name)]))
  schema.checkQuery(checkQuery({ where }), columns)
  return values
}
