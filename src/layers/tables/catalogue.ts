import { chooseTags } from '../../base/protocol/access/table-shards.ts'
import { utf8 } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { hash64 } from '../../base/protocol/keys/partitioning.ts'
import { spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import type { KeyMesh } from '../../client/api/api.ts'
import type { CallOptions, Codec } from '../../client/api/key-api.ts'
import { json } from '../../client/codecs/codecs.ts'
import { foreignKey, type LayerLayout } from '../../client/keys/claim-prefix.ts'
import type { Definition, IndexDefinition } from './definition.ts'
import { describeNames } from './row.ts'

/** A client whose keys are relative to the prefix under which the tables are stored. */
export type Store = KeyMesh<Uint8Array>

export interface Index extends IndexDefinition {
  /** Never reused within a table, so a new index cannot inherit the entries of a dropped one. */
  readonly id: number
  /** Writers maintain an index that is `building` or `ready`. Queries use only a `ready` one. */
  readonly state: 'building' | 'ready' | 'dropping'
}

/** What the catalogue stores about a table. It suffices to read rows and maintain all indexes. */
export interface Descriptor {
  /** Increases with every change of the descriptor. */
  readonly version: number
  readonly key: readonly string[]
  readonly shardBy: readonly string[]
  /** The hash tag of each shard. */
  readonly tags: readonly string[]
  /** All columns that any definition has declared. Rows may have others. */
  readonly columns: readonly string[]
  readonly indexes: readonly Index[]
  readonly nextIndexId: number
  /** The definitions for which the rows have been completed; see `completionOf`. */
  readonly completions?: readonly string[]
  /** The indexed columns in which a completion has replaced a missing value. */
  readonly filledColumns?: readonly string[]
}

export const PREFIX_DEFAULT = 'tables/'
export const LAYOUT: LayerLayout = { name: 'tables', format: 1, sections: ['c/', 'i/', 'r/', 'v/'] }
export const DESCRIPTOR_CODEC: Codec<Descriptor> = json()

export const CATALOGUE = 'c/'
const SHARDS_DEFAULT = 8
/** Matches the part of a key that all rows of a table, or all keys of an index, have in common. */
export const SHARED_PREFIX = /^(?:[rv]\/([^/]+)\/\{\1\.(?=\d+\})|i\/[^/]+\/\d+\/(?=[bu]?\{))/
const PAGE_KEYS = 32

export const descriptorKey = (table: string): string => CATALOGUE + table

export const isMaintained = ({ state }: Index): boolean => state !== 'dropping'

/** Returns the descriptors of all tables by name. */
export async function readCatalogue(
  store: Store,
  options: CallOptions
): Promise<Map<string, Descriptor>> {
  const tables = new Map<string, Descriptor>()
  const catalogue = store.namespace(CATALOGUE, { codec: DESCRIPTOR_CODEC })
  for await (const { key, value } of catalogue.scan(options)) tables.set(key.toWellFormed(), value)
  return tables
}

/** A table as the command line and the HTTP API list it. */
export function summaryOf(name: string, { key, shardBy, tags, columns, indexes }: Descriptor) {
  const listed = indexes.map(({ id: _id, ...index }) => index)
  return { name, key, shardBy, shards: tags.length, columns, indexes: listed }
}

/**
 * Rejects if the store has a key that does not fit the key layout of tables. Reads only one page of
 * each table and index, so the time does not depend on their sizes.
 */
export async function checkSections(
  store: Store,
  prefix: string,
  call: CallOptions
): Promise<void> {
  const options = { ...call, consistency: 'strong' } as const
  for await (const { key, value } of store.scan({ ...options, prefix: CATALOGUE })) {
    if (!isDescriptor(value)) throw foreignKey(prefix, key, LAYOUT)
  }
  for (let skipped: string | undefined = CATALOGUE; skipped !== undefined;) {
    const start = spanOfPrefix(utf8(skipped)).end as Uint8Array
    skipped = undefined
    const page = store.scan({ ...options, start, limit: PAGE_KEYS, keysOnly: true })
    for await (const { key } of page) {
      skipped = SHARED_PREFIX.exec(key)?.[0]
      if (skipped === undefined) throw foreignKey(prefix, key, LAYOUT)
    }
  }
}

export function isDescriptor(value: Uint8Array): boolean {
  try {
    const { key, tags, indexes } = DESCRIPTOR_CODEC.decode(value)
    return [key, tags, indexes].every(Array.isArray)
  } catch {
    return false
  }
}

/** The descriptor of a new table. It has no rows, so its indexes are ready. */
export function initialDescriptor(table: string, definition: Definition): Descriptor {
  const { key, shardBy, shards = SHARDS_DEFAULT, columns, indexes } = definition
  const completion = completionOf({ key, indexes: [] }, definition)
  return {
    version: 1,
    key,
    shardBy,
    tags: chooseTags(table, shards),
    columns,
    indexes: indexes.map((index, i) => ({ ...index, id: i + 1, state: 'ready' })),
    nextIndexId: indexes.length + 1,
    ...(completion && { completions: [completion] })
  }
}

type Indexes = Pick<Descriptor, 'key' | 'indexes'>

/** Omits the primary key, which every row has. Includes the indexes that `definition` will add. */
export function indexedColumnsOf({ key, indexes }: Indexes, definition?: Definition): string[] {
  const all = [...indexes.filter(isMaintained), ...(definition?.indexes ?? [])]
  return [...new Set(all.flatMap(({ on }) => on)).difference(new Set(key))].sort()
}

/**
 * A hash of all that can make readers see another indexed value than the stored one. Undefined if
 * nothing can.
 */
export function completionOf(stored: Indexes, definition: Definition): string | undefined {
  const { upgrade, defaulted } = definition
  const indexed = indexedColumnsOf(stored, definition)
  const withDefault = indexed.filter((column) => defaulted.includes(column))
  if ((upgrade ? indexed : withDefault).length === 0) return undefined
  const text = JSON.stringify([withDefault, upgrade && [indexed, String(upgrade)]])
  return hash64(utf8(text)).toString(36)
}

/** Adds the columns and indexes that `stored` lacks. Returns undefined if there are none. */
export function extendDescriptor(
  stored: Descriptor,
  definition: Definition
): Descriptor | undefined {
  const columns = definition.columns.filter((column) => !stored.columns.includes(column))
  const indexes = definition.indexes
    .filter(({ name }) => indexNamed(stored, name) === undefined)
    .map((index, i): Index => ({ ...index, id: stored.nextIndexId + i, state: 'building' }))
  if (columns.length + indexes.length === 0) return undefined
  return {
    ...stored,
    columns: [...stored.columns, ...columns],
    indexes: [...stored.indexes, ...indexes],
    nextIndexId: stored.nextIndexId + indexes.length
  }
}

export function indexNamed({ indexes }: Descriptor, name: string): Index | undefined {
  return indexes.find((index) => index.name === name && isMaintained(index))
}

/** Throws invalid_argument if the definition contradicts the stored table. */
export function checkCompatible(table: string, stored: Descriptor, definition: Definition): void {
  const compare = (subject: string, actual: unknown, defined: unknown, advice: string): void => {
    if (actual === defined) return
    throw invalid(
      `the table ${table} has ${subject} ${actual}, but its definition has ${defined}; ${advice}`
    )
  }
  const copy = 'to change it, copy the rows to a new table'
  compare('the key', describeNames(stored.key), describeNames(definition.key), copy)
  compare('shardBy', describeNames(stored.shardBy), describeNames(definition.shardBy), copy)
  compare('a shard count of', stored.tags.length, definition.shards ?? stored.tags.length, copy)
  for (const index of definition.indexes) {
    const actual = describeIndex(indexNamed(stored, index.name) ?? index)
    const advice = 'give the new index another name, or drop the old one first'
    compare(`the index ${index.name} on`, actual, describeIndex(index), advice)
  }
}

const describeIndex = ({ on, unique }: IndexDefinition): string =>
  describeNames(on) + (unique ? ' (unique)' : '')
