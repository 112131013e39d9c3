import { ByteReader, ByteWriter, concatBytes, Malformed, utf8 } from '../bytes.ts'
import { hex } from '../ids.ts'
import { SHARDS_MAX, shardOfValues } from './table-shards.ts'

// The compact form of the grants in a visitor's token. It names each table and each value once,
// whereas a list of prefixes repeats each value for each table and index.

/** Where a unique index reserves its values. These positions are in tokens. */
const CLAIMS = ['none', 'in-shard', 'hashed'] as const

export interface GrantedIndex {
  readonly id: number
  readonly claims: (typeof CLAIMS)[number]
  /** The positions in the primary key of its leading columns. */
  readonly order: readonly number[]
}

/** All that determines the prefixes of a grant, except for its values. */
export interface GrantedTable {
  /** The prefix under which the tables are stored. */
  readonly store: Uint8Array
  readonly name: string
  /** The number of its first hash tag, from which `chooseTags` finds the others. */
  readonly firstTag: number
  readonly shards: number
  /** How many leading columns of the key are granted. */
  readonly columns: number
  /** The positions of the columns that select the shard. Empty unless all of them are granted. */
  readonly shardBy: readonly number[]
  readonly indexes: readonly GrantedIndex[]
}

export interface RowGrant {
  readonly table: GrantedTable
  /** The encoded values of the granted columns. */
  readonly values: readonly Uint8Array[]
}

export interface DecodedTable extends GrantedTable {
  readonly grants: (values: RowGrant['values']) => boolean
}

/** More than a token has room for. */
const ITEMS_MAX = 4_096
const FIRST_TAG_MAX = 2 ** 40
const BYTES = [...Array(256).keys()]

/** The catalogue entry and the prefix of the versions, which each reader of a table needs. */
export function metadataOf({ store, name }: GrantedTable) {
  const inStore = (text: string) => concatBytes([store, utf8(text)])
  return { key: inStore(`c/${name}`), prefix: inStore(`v/${name}/`) }
}

/** Those of a table's `tags` whose shards may have the granted rows. */
export function grantedTags({ table, values }: RowGrant, tags: readonly string[]) {
  if (table.shardBy.length === 0) return tags
  const parts = table.shardBy.flatMap((column) => values[column] ?? [])
  return [tags[shardOfValues(parts, table.shards)] as string]
}

/**
 * The prefixes of the granted rows and of their index keys in the shards of `tags`; see `Layout`.
 * They cover no other row, now or later: no encoded value is a prefix of another, and neither the
 * id of an index nor the tag of a dropped table is used again.
 */
export function prefixesOf({ table, values }: RowGrant, tags: readonly string[]): Uint8Array[] {
  const { store, name, indexes } = table
  const inShards = (section: string, own: readonly string[], leading: RowGrant['values']) =>
    own.map((tag) => concatBytes([store, utf8(`${section}{${tag}}`), ...leading]))
  return [
    ...inShards(`r/${name}/`, tags, values),
    ...indexes.flatMap(({ id, claims, order }) => {
      const leading = order.flatMap((column) => values[column] ?? [])
      const claimTags = { none: [], 'in-shard': tags, hashed: [''] }[claims]
      return [
        ...inShards(`i/${name}/${id}/`, tags, leading),
        ...inShards(`i/${name}/${id}/u`, claimTags, leading)
      ]
    })
  ]
}

/**
 * Layout: alphabet, a bitmap of the bytes in values · count, packed values · count, tuples (count,
 * positions of values) · count, stores (prefix · count, tables (see `encodeTable` · a bitmap of the
 * granted tuples, empty for all)). Bitmaps, packed values and prefixes begin with their length.
 */
export function encodeRowGrants(grants: readonly RowGrant[]): Uint8Array {
  const values = new Map(grants.flatMap((one) => one.values).map((value) => [hex(value), value]))
  const positions = new Map([...values.keys()].map((id, i) => [id, i]))
  const tupleOf = (one: RowGrant) => one.values.map((value) => positions.get(hex(value)) as number)
  const tuples = new Map(grants.map(tupleOf).map((tuple) => [tuple.join(), tuple]))
  const used = new Set(concatBytes([...values.values()]))
  const alphabet = BYTES.filter((byte) => used.has(byte))
  const writer = new ByteWriter().bytes(bitmapOf(BYTES, used)).varint(values.size)
  for (const value of values.values()) writer.bytes(pack(value, alphabet) as Uint8Array)
  writer.varint(tuples.size)
  for (const tuple of tuples.values()) writeNumbers(writer, tuple)
  const stores = groupsOf(grants, ({ table }) => table.store)
  writer.varint(stores.length)
  for (const [store, inStore] of stores) {
    const tables = groupsOf(inStore, ({ table }) => encodeTable(table))
    writer.bytes(store).varint(tables.length)
    for (const [table, inTable] of tables) {
      const own = new Set(inTable.map((one) => tupleOf(one).join()))
      writer.raw(table).bytes(bitmapOf(own.size < tuples.size ? [...tuples.keys()] : [], own))
    }
  }
  return writer.finish()
}

/** Takes time and memory in proportion to `bytes`. Throws Malformed. */
export function decodeRowGrants(bytes: Uint8Array): DecodedTable[] {
  const reader = new ByteReader(bytes)
  const positionsOf = (read: () => string) =>
    new Map(reader.list(ITEMS_MAX, read).map((id, i) => [id, i]))
  const used = reader.bytes()
  const alphabet = BYTES.filter((byte) => hasBit(used, byte))
  const positions = positionsOf(() => hex(reader.bytes()))
  const tuples = positionsOf(() => readNumbers(reader).join())
  const lengthMax = Math.max(0, ...Array.from(positions.keys(), ({ length }) => length / 2))
  const positionOf = (value: Uint8Array): number => {
    const packed = pack(value, alphabet, lengthMax)
    return (packed && positions.get(hex(packed))) ?? -1
  }
  const stores = reader.list(ITEMS_MAX, () => {
    const store = reader.bytes()
    return reader.list(ITEMS_MAX, (): DecodedTable => {
      const [table, own] = [readTable(reader, store), reader.bytes()]
      const grants: DecodedTable['grants'] = (values) => {
        const tuple = tuples.get(values.map(positionOf).join())
        if (tuple === undefined || values.length !== table.columns) return false
        return own.length === 0 || hasBit(own, tuple)
      }
      return { ...table, grants }
    })
  })
  reader.end()
  return stores.flat()
}

/**
 * Layout: name · firstTag · log2 of shards · columns · count, shardBy · count, indexes (3 × id +
 * claims · order).
 */
function encodeTable(table: GrantedTable): Uint8Array {
  const writer = new ByteWriter().text(table.name).varint(table.firstTag)
  writer.varint(Math.log2(table.shards)).varint(table.columns)
  writeNumbers(writer, table.shardBy)
  writer.varint(table.indexes.length)
  for (const { id, claims, order } of table.indexes)
    for (const number of [CLAIMS.length * id + CLAIMS.indexOf(claims), ...order])
      writer.varint(number)
  return writer.finish()
}

function readTable(reader: ByteReader, store: Uint8Array): GrantedTable {
  const [name, firstTag] = [reader.text(), reader.varint()]
  const [shards, columns, shardBy] = [2 ** reader.varint(), reader.varint(), readNumbers(reader)]
  // With a brace in the name, all tags could have one hash, and `chooseTags` would never end.
  if (!/^[^/{}]+$/.test(name)) throw new Malformed('a table has an invalid name')
  if (firstTag > FIRST_TAG_MAX || shards > SHARDS_MAX || columns < 1 || columns > ITEMS_MAX)
    throw new Malformed('a table has a number that is out of range')
  const indexes = reader.list(ITEMS_MAX, (): GrantedIndex => {
    const number = reader.varint()
    const order = Array.from({ length: columns }, () => reader.varint())
    const claims = CLAIMS[number % CLAIMS.length] ?? 'none'
    return { id: Math.floor(number / CLAIMS.length), claims, order }
  })
  for (const list of [shardBy, ...indexes.map(({ order }) => order)]) {
    if (new Set(list.filter((column) => column < columns)).size < list.length)
      throw new Malformed('a table has an invalid list of columns')
  }
  return { store, name, firstTag, shards, columns, shardBy, indexes }
}

/**
 * Reads `value` as a number in bijective numeration, with the digits of `alphabet`, and returns it
 * in little-endian order. Distinct values give distinct numbers, and ids have few distinct bytes: a
 * UUID takes 20 bytes instead of 38. Returns undefined for another digit, or beyond `lengthMax`.
 */
function pack(
  value: Uint8Array,
  alphabet: readonly number[],
  lengthMax = Number.POSITIVE_INFINITY
): Uint8Array | undefined {
  const packed: number[] = []
  for (const byte of value) {
    let carry = alphabet.indexOf(byte) + 1
    if (carry === 0) return undefined
    for (let i = 0; i < packed.length || carry > 0; i++) {
      carry += (packed[i] ?? 0) * alphabet.length
      packed[i] = carry & 0xff
      carry >>= 8
    }
    if (packed.length > lengthMax) return undefined
  }
  return Uint8Array.from(packed)
}

function groupsOf<T>(items: readonly T[], keyOf: (item: T) => Uint8Array): [Uint8Array, T[]][] {
  const groups = Map.groupBy(items, (item) => hex(keyOf(item)))
  return Array.from(groups.values(), (group) => [keyOf(group[0] as T), group])
}

function bitmapOf<T>(all: readonly T[], members: ReadonlySet<T>): Uint8Array {
  const bitmap = new Uint8Array(Math.ceil(all.length / 8))
  for (const [i, item] of all.entries())
    if (members.has(item)) bitmap[i >> 3] = (bitmap[i >> 3] ?? 0) | (1 << (i & 7))
  return bitmap
}

const hasBit = (bitmap: Uint8Array, i: number): boolean =>
  ((bitmap[i >> 3] ?? 0) & (1 << (i & 7))) !== 0

function writeNumbers(writer: ByteWriter, numbers: readonly number[]): void {
  for (const number of [numbers.length, ...numbers]) writer.varint(number)
}

const readNumbers = (reader: ByteReader): number[] => reader.list(ITEMS_MAX, () => reader.varint())
