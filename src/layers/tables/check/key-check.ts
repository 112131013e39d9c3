import { utf8, utf8Text } from '../../../base/protocol/bytes.ts'
import type { Entry } from '../../../client/api/key-api.ts'
import { DESCRIPTOR_CODEC, descriptorKey, isDescriptor, SHARED_PREFIX } from '../catalogue.ts'
import { Layout } from '../layout.ts'
import type { Reader } from '../reader.ts'
import { outlivesDrop, readTombstone, tombstoneKey } from '../tombstones.ts'
import { IndexCheck, type KnownTable, type Unclaimed } from './index-check.ts'
import type { Finding } from './problem.ts'

/** What the catalogue says about a table. */
export type Listing = KnownTable | 'absent' | 'dropping' | 'unreadable'

export interface KeyContext {
  readonly reader: Pick<Reader, 'getEntry'>
  readonly listingOf: (table: string) => Promise<Listing>
  readonly unclaimed: Unclaimed | undefined
}

export async function readListing(reader: KeyContext['reader'], name: string): Promise<Listing> {
  const entry = await reader.getEntry(descriptorKey(name))
  if (entry === undefined) {
    return (await readTombstone(reader, name))?.isPurged === false ? 'dropping' : 'absent'
  }
  if (!isDescriptor(entry.value)) return 'unreadable'
  const descriptor = DESCRIPTOR_CODEC.decode(entry.value)
  return { name, descriptor, layout: new Layout(name, descriptor) }
}

/** Returns what is wrong with one key below the prefix of the tables. */
export async function checkKey(entry: Entry<Uint8Array>, context: KeyContext): Promise<Finding[]> {
  const key = entry.keyBytes
  const [section, table = '', indexId] = entry.key.toWellFormed().split('/', 3)
  const isTableKey = section === 'c' ? indexId === undefined : SHARED_PREFIX.test(entry.key)
  if (!isTableKey) {
    const message = 'keymesh/tables did not write this key, and refuses to open; move or delete it'
    return [{ kind: 'unreadable', key, message }]
  }
  const listing = await context.listingOf(table)
  if (listing === 'dropping') {
    const message = `the drop of the table ${table} is running or was interrupted; repeat it`
    return entry.key === tombstoneKey(table)
      ? [{ kind: 'unfinished_drop', table, key, message }]
      : []
  }
  if (outlivesDrop(table, entry)) return []
  if (listing === 'absent') return checkUnlisted(section, table, key)
  if (listing === 'unreadable') {
    const message = `the catalogue entry of the table ${table} is not valid; restore or delete it`
    return section === 'c' ? [{ kind: 'unreadable', table, key, message }] : []
  }
  if (section === 'c') return await checkVersions(listing, context.reader)
  if (section === 'v') return []
  const indexes = new IndexCheck(listing, context.reader, context.unclaimed)
  if (section === 'r') return await indexes.checkRow(entry)
  const index = listing.descriptor.indexes.find(({ id }) => String(id) === indexId)
  if (index !== undefined) return await indexes.checkIndexKey(index, entry)
  const message = `the table ${table} has a key of the unknown index ${indexId}`
  return [{ kind: 'unknown_index', table, key, message, repair: [[key]] }]
}

/** A later table with this name would inherit the keys. */
function checkUnlisted(section: string | undefined, table: string, key: Uint8Array): Finding[] {
  if (section === 'c') return []
  const subject = `the table ${table} is not in the catalogue, but has`
  if (section === 'r') {
    const message =
      `${subject} rows; restore the whole table, or open it with its former key and shards and ` +
      'then repair it'
    return [{ kind: 'missing_table', table, key, message }]
  }
  const [kind, what] =
    section === 'i'
      ? (['unknown_index', 'an index key'] as const)
      : (['shard_version', 'a shard version'] as const)
  return [{ kind, table, key, message: `${subject} ${what}`, repair: [[key]] }]
}

/**
 * A shard that is ahead of the catalogue refuses all writers that know the catalogue. The repair
 * chooses a version that nobody has, so that every running writer reloads the catalogue.
 */
async function checkVersions(
  { name: table, descriptor, layout }: KnownTable,
  reader: KeyContext['reader']
): Promise<Finding[]> {
  const keys = layout.shards.map((shard) => layout.versionKey(shard))
  const entries = await Promise.all(keys.map((key) => reader.getEntry(key)))
  const versions = entries.map((entry) => Number(entry && utf8Text(entry.value)) || 0)
  const highest = Math.max(...versions)
  if (highest <= descriptor.version) return []
  // A shard has a fence if a program that knows of no drops has created a dropped table again.
  const version = Math.max(descriptor.version, ...versions.filter(Number.isFinite)) + 1
  const key = utf8(descriptorKey(table))
  const message =
    `the table ${table} refuses writes, because a shard has version ${highest} and its ` +
    `catalogue entry only ${descriptor.version}`
  const repair = [
    [key, DESCRIPTOR_CODEC.encode({ ...descriptor, version })] as const,
    ...keys.map((shard) => [shard, utf8(String(version))] as const)
  ]
  return [{ kind: 'shard_version', table, key, message, repair }]
}
