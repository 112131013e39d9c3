import { chooseTags } from '../../base/protocol/access/table-shards.ts'
import { equalBytes, utf8 } from '../../base/protocol/bytes.ts'
import type { CallOptions, Codec, Entry } from '../../client/api/key-api.ts'
import { allEnded } from '../../client/calls/rejections.ts'
import { json } from '../../client/codecs/codecs.ts'
import { DESCRIPTOR_CODEC, type Descriptor, descriptorKey, type Store } from './catalogue.ts'
import { inBatches, type Reader, readerOf } from './reader.ts'

// A dropped table leaves a tombstone, and a fence in place of each shard's version. They stay,
// because a process may use the table again after any pause. A later table of the same name gets
// other hash tags and index ids, so it shares no key with the dropped one. Neither a process that
// still has the old table open nor one that is still deleting its keys can then touch the new one.

/** All hash tags and index ids below these numbers belong to dropped tables. */
export interface Tombstone {
  readonly nextTag: number
  readonly nextIndexId: number
  /** Whether their rows and index keys have been deleted. */
  readonly isPurged: boolean
}

/** Above every version, so no writer has it or raises it, not even one that knows of no drops. */
export const FENCE: Uint8Array = utf8(String(Number.POSITIVE_INFINITY))
export const TOMBSTONE_CODEC: Codec<Tombstone> = json()
const DELETES_AT_ONCE = 256

/** It begins like the version of a shard, because programs refuse a store with other keys. */
export const tombstoneKey = (table: string): string => `v/${table}/{${table}.0}dropped`

export const isFence = (value: Uint8Array | undefined): boolean =>
  value !== undefined && equalBytes(value, FENCE)

/** Whether the key is one of those that stay after a drop of `table`. */
export const outlivesDrop = (table: string, { key, value }: Entry<Uint8Array>): boolean =>
  key === tombstoneKey(table) || (key.startsWith(`v/${table}/`) && isFence(value))

export const tombstoneIn = (value: Uint8Array | undefined): Tombstone | undefined =>
  value && TOMBSTONE_CODEC.decode(value)

export async function readTombstone(
  reader: Pick<Reader, 'getEntry'>,
  table: string
): Promise<Tombstone | undefined> {
  return tombstoneIn((await reader.getEntry(tombstoneKey(table)))?.value)
}

export const numberOf = (tag: string): number => Number(tag.slice(tag.lastIndexOf('.') + 1))

export function tombstoneOf(dropped: Descriptor, earlier: Tombstone | undefined): Tombstone {
  return {
    nextTag: Math.max(earlier?.nextTag ?? 0, ...dropped.tags.map((tag) => numberOf(tag) + 1)),
    nextIndexId: Math.max(earlier?.nextIndexId ?? 0, dropped.nextIndexId),
    isPurged: false
  }
}

/** Changes the tags and index ids of a table that is to be created, if a dropped one had them. */
export function avoidDropped(
  table: string,
  wanted: Descriptor,
  tombstone: Tombstone | undefined
): Descriptor {
  if (tombstone === undefined) return wanted
  const { tags, indexes, nextIndexId } = wanted
  const areTagsFree = tags.every((tag) => numberOf(tag) >= tombstone.nextTag)
  const firstId = Math.min(nextIndexId, ...indexes.map(({ id }) => id))
  const shift = Math.max(0, tombstone.nextIndexId - firstId)
  return {
    ...wanted,
    tags: areTagsFree ? tags : chooseTags(table, tags.length, tombstone.nextTag),
    indexes: indexes.map((index) => ({ ...index, id: index.id + shift })),
    nextIndexId: nextIndexId + shift
  }
}

/**
 * Deletes the rows and index keys of a dropped table, and resolves with whether that was still to
 * be done. Any number of processes may do this at once.
 */
export async function purgeDropped(
  store: Store,
  table: string,
  options: CallOptions
): Promise<boolean> {
  const reader = readerOf(store, options)
  const key = tombstoneKey(table)
  const entry = await reader.getEntry(key)
  const tombstone = tombstoneIn(entry?.value)
  if (entry === undefined || tombstone === undefined || tombstone.isPurged) return false
  // A program that knows of no drops may have created the table again with the former numbers.
  const listed = await reader.getEntry(descriptorKey(table))
  const current = listed && DESCRIPTOR_CODEC.decode(listed.value)
  await deleteKeys(store, `i/${table}/`, options, (rest) => {
    const id = Number.parseInt(rest, 10)
    return id < tombstone.nextIndexId && !current?.indexes.some((index) => index.id === id)
  })
  await deleteKeys(store, `r/${table}/`, options, (rest) => {
    const tag = rest.slice(1, rest.indexOf('}'))
    return numberOf(tag) < tombstone.nextTag && !current?.tags.includes(tag)
  })
  // If the condition fails, another process has finished this drop.
  const ops = [{ put: key, value: TOMBSTONE_CODEC.encode({ ...tombstone, isPurged: true }) }]
  await store.txn(
    { if: [{ key, revision: entry.revision }], ops },
    { ...options, allowLowDisk: true }
  )
  return true
}

/** Completes all drops that were interrupted. */
export async function purgeAllDropped(store: Store, options: CallOptions): Promise<void> {
  const keys = store.scan({ ...options, prefix: 'v/', keysOnly: true, consistency: 'strong' })
  for await (const { key } of keys) {
    const [, table = ''] = key.split('/')
    if (key === tombstoneKey(table)) await purgeDropped(store, table, options)
  }
}

/** `selects` gets each key without `prefix`. */
async function deleteKeys(
  store: Store,
  prefix: string,
  options: CallOptions,
  selects: (rest: string) => boolean
): Promise<void> {
  const keys = store.scan({ ...options, prefix, keysOnly: true, consistency: 'strong' })
  for await (const batch of inBatches(keys, DELETES_AT_ONCE)) {
    const selected = batch.filter(({ key }) => selects(key.slice(prefix.length)))
    await allEnded(selected.map(({ keyBytes }) => store.delete(keyBytes, options)))
  }
}
