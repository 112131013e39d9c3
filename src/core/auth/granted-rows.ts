import {
  type DecodedTable,
  decodeRowGrants,
  grantedTags,
  prefixesOf
} from '../../base/protocol/access/row-grants.ts'
import { tagsOf } from '../../base/protocol/access/table-shards.ts'
import { startsWith } from '../../base/protocol/bytes.ts'
import { type KeySpan, spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import { splitTuple } from '../../client/codecs/tuple.ts'
import { parseTableKey, type TableKey } from './table-keys.ts'

/** The compact grants of a token. A check looks up one table and one tuple of values. */
export class GrantedRows {
  readonly tables: readonly DecodedTable[]
  readonly #stores: readonly (readonly [Uint8Array, ReadonlyMap<string, DecodedTable[]>])[]
  /** The keys of one request mostly have the same prefix. */
  #latest: KeySpan | undefined

  /** Throws Malformed. */
  constructor(encoded: Uint8Array) {
    this.tables = decodeRowGrants(encoded)
    this.#stores = Array.from(
      Map.groupBy(this.tables, ({ store }) => store),
      ([store, tables]) => [store, Map.groupBy(tables, ({ name }) => name)]
    )
  }

  /** The span of a granted prefix of `key`, if there is one. */
  spanAt(key: Uint8Array): KeySpan | undefined {
    if (this.#latest && startsWith(key, this.#latest.start)) return this.#latest
    for (const [store, tables] of this.#stores) {
      const parsed = startsWith(key, store) ? parseTableKey(key.subarray(store.length)) : undefined
      const candidates =
        parsed && tables.get(parsed.name)?.flatMap((one) => prefixesNear(one, parsed))
      const prefix = candidates?.find((one) => startsWith(key, one))
      if (prefix === undefined) continue
      this.#latest = spanOfPrefix(prefix)
      return this.#latest
    }
    return undefined
  }
}

/** The few granted prefixes that have the values, the index and the shard of `key`. */
function prefixesNear(table: DecodedTable, key: TableKey): Uint8Array[] {
  const indexes = table.indexes.filter(({ id }) => id === key.index)
  const leading = splitTuple(key.tuple).slice(0, table.columns)
  const values = leading.flatMap((_, i) => leading[indexes[0]?.order.indexOf(i) ?? i] ?? [])
  if (!table.grants(values)) return []
  const grant = { table: { ...table, indexes }, values }
  return prefixesOf(grant, grantedTags(grant, tagsOf(table)).includes(key.tag) ? [key.tag] : [])
}
