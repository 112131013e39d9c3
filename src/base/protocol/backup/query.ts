import { unreachable } from '../../platform/assert.ts'
import { ByteReader, ByteWriter, Malformed } from '../bytes.ts'
import { type ClusterId, readSession, writeSession } from '../ids.ts'
import { readKey } from '../key-operation.ts'
import { SCAN_BYTES_MAX, SCAN_ENTRIES_MAX } from '../limits.ts'
import { STORED_SEAL, type StoredSeal } from '../seal.ts'
import type { Stamp } from '../stamp.ts'
import { type BackupRef, readBackupRef, writeBackupRef } from './operation.ts'
import { type Content, readContent, writeContent } from './records.ts'

/** Reads keys in order, as they were when the backup began. */
export interface RowsQuery extends BackupRef {
  readonly type: 'rows'
  /**
   * If set, the query reads the pages of the Redis value at `owner.key` instead of keys. Each
   * returned row then has its page number (u64) as its key.
   */
  readonly owner: { readonly key: Uint8Array; readonly pageSet: string } | undefined
  readonly start: Uint8Array
  /**
   * A key's value is omitted if its revision is at most this number, because the caller already has
   * the value.
   */
  readonly knownUpTo: number
  readonly entriesMax: number
  readonly bytesMax: number
}

/** Like RowsQuery, with the further options of a scan. */
export interface ScanRowsQuery extends Omit<RowsQuery, 'type'> {
  readonly type: 'scan'
  readonly end: Uint8Array | undefined
  readonly reverse: boolean
  readonly keysOnly: boolean
}

/** The reply has a row for each of the first keys, as many as fit. */
export interface KeysQuery extends BackupRef {
  readonly type: 'keys'
  readonly keys: readonly Uint8Array[]
}

/** The body of a `backup` request. */
export type BackupQuery =
  /** Waits until the partition is closed up to the stamp. */
  | ({ readonly type: 'close'; readonly stamp: Stamp } & BackupRef)
  | ({ readonly type: 'cut' } & BackupRef)
  | RowsQuery
  | ScanRowsQuery
  | KeysQuery
  /** Lists the clusters whose backups were restored. */
  | { readonly type: 'sources' }
  | { readonly type: 'seal' }

/** The state of one partition at the moment when a backup began. */
export interface Cut {
  /** The partition's revision counter. */
  readonly position: number
  /**
   * Every write that the backup lacks has a higher revision than this. It is below `position` if
   * prepared transactions had already reserved revisions, or if writes were rewound.
   */
  readonly settledUpTo: number
  readonly time: number
  /** The number of keys. It is 0 for a backup of a prefix, so that it reveals no other keys. */
  readonly keys: number
  /** Identifies the transactions whose commit decision was stored in this partition. */
  readonly committed: readonly string[]
}

export interface Version {
  readonly revision: number
  readonly content: Content
}

/** A row as it was when the backup began. An undefined version means that the row is absent. */
export interface RowVersions<V> {
  readonly stored: V | undefined
  /**
   * A prepared write. `next` replaces `stored` if `transaction` is in `Cut.committed` of any
   * partition.
   */
  readonly intent: { readonly transaction: string; readonly next: V | undefined } | undefined
}

export interface CutRow extends RowVersions<Version> {
  readonly key: Uint8Array
}

/** `next` is as in ScanPage. */
export type BackupReply =
  | ({ readonly type: 'cut' } & Cut)
  | {
      readonly type: 'rows'
      readonly rows: readonly CutRow[]
      readonly next: Uint8Array | undefined
    }
  | { readonly type: 'sources'; readonly clusters: readonly ClusterId[] }
  | { readonly type: 'closed' }
  | ({ readonly type: 'seal'; readonly counter: number } & StoredSeal)
  /** Answers every query for a backup that has yet to reverse this many blocks of the history. */
  | { readonly type: 'rewinding'; readonly blocks: number }

export const QUERY_KEYS_MAX = 128

const QUERIES = ['cut', 'rows', 'sources', 'close', 'scan', 'keys', 'seal'] as const
const REPLIES = ['cut', 'rows', 'sources', 'closed', 'rewinding', 'seal'] as const
const HAS_STORED = 1
const HAS_INTENT = 2
const HAS_NEXT = 4

/** Whether an encoded query needs no more than the first cluster version with backups. */
export const isPlainQuery = ([type = 0]: Uint8Array): boolean => type <= QUERIES.indexOf('sources')

export const isSealQuery = ([type]: Uint8Array): boolean => type === QUERIES.indexOf('seal')

export function encodeBackupQuery(query: BackupQuery): Uint8Array {
  const writer = new ByteWriter().u8(QUERIES.indexOf(query.type))
  if ('id' in query) writeBackupRef(writer, query)
  if (query.type === 'close') writer.varint(query.stamp)
  if (query.type === 'rows' || query.type === 'scan') writeRowsQuery(writer, query)
  if (query.type === 'keys') {
    writer.varint(query.keys.length)
    for (const key of query.keys) writer.bytes(key)
  }
  return writer.finish()
}

/** Throws Malformed. */
export function decodeBackupQuery(bytes: Uint8Array): BackupQuery {
  return decodeTyped(bytes, QUERIES, (type, reader): BackupQuery => {
    if (type === 'sources' || type === 'seal') return { type }
    const ref = readBackupRef(reader)
    switch (type) {
      case 'cut':
        return { type, ...ref }
      case 'close':
        return { type, ...ref, stamp: reader.varint() }
      case 'keys':
        return { type, ...ref, keys: reader.list(QUERY_KEYS_MAX, () => readKey(reader)) }
      case 'rows':
        return readRowsQuery(reader, ref)
      case 'scan':
        return {
          ...readRowsQuery(reader, ref),
          type,
          reverse: reader.boolean(),
          keysOnly: reader.boolean(),
          end: reader.remaining === 0 ? undefined : reader.bytes()
        }
      default:
        return unreachable(type)
    }
  })
}

function writeRowsQuery(writer: ByteWriter, query: RowsQuery | ScanRowsQuery): void {
  const { owner, start, knownUpTo, entriesMax, bytesMax } = query
  writer.u8(owner === undefined ? 0 : 1)
  if (owner !== undefined) writeSession(writer.bytes(owner.key), owner.pageSet)
  writer.bytes(start).varint(knownUpTo).varint(entriesMax).varint(bytesMax)
  if (query.type === 'rows') return
  writer.u8(query.reverse ? 1 : 0).u8(query.keysOnly ? 1 : 0)
  if (query.end !== undefined) writer.bytes(query.end)
}

function readRowsQuery(reader: ByteReader, ref: BackupRef): RowsQuery {
  return {
    type: 'rows',
    ...ref,
    owner: reader.boolean() ? { key: readKey(reader), pageSet: readSession(reader) } : undefined,
    start: reader.bytes(),
    knownUpTo: reader.varint(),
    entriesMax: Math.max(1, reader.count(SCAN_ENTRIES_MAX)),
    bytesMax: reader.count(SCAN_BYTES_MAX)
  }
}

export function encodeBackupReply(reply: BackupReply, capacity?: number): Uint8Array {
  const writer = new ByteWriter(capacity).u8(REPLIES.indexOf(reply.type))
  if (reply.type === 'sources') {
    for (const cluster of reply.clusters) writeSession(writer, cluster)
  } else if (reply.type === 'cut') {
    writer.varint(reply.position).varint(reply.settledUpTo).varint(reply.time).varint(reply.keys)
    for (const transaction of reply.committed) writer.text(transaction)
  } else if (reply.type === 'seal') {
    STORED_SEAL.write(writer.varint(reply.counter), reply)
  } else if (reply.type === 'rewinding') {
    writer.varint(reply.blocks)
  } else if (reply.type === 'rows') {
    writer.u8(reply.next === undefined ? 0 : 1)
    if (reply.next !== undefined) writer.bytes(reply.next)
    for (const row of reply.rows) writeVersions(writer.bytes(row.key), row, writeVersion)
  }
  return writer.finish()
}

/** Throws Malformed. Keys and values are views into `bytes`. */
export function decodeBackupReply(bytes: Uint8Array): BackupReply {
  return decodeTyped(bytes, REPLIES, (type, reader): BackupReply => {
    if (type === 'closed') return { type }
    if (type === 'seal') return { type, counter: reader.varint(), ...STORED_SEAL.read(reader) }
    if (type === 'rewinding') return { type, blocks: reader.varint() }
    if (type === 'sources') return { type, clusters: readToEnd(reader, readSession) }
    if (type === 'rows') {
      const next = reader.boolean() ? reader.bytes() : undefined
      return { type, next, rows: readToEnd(reader, readRow) }
    }
    return {
      type,
      position: reader.varint(),
      settledUpTo: reader.varint(),
      time: reader.varint(),
      keys: reader.varint(),
      committed: readToEnd(reader, () => reader.text())
    }
  })
}

/** Watches need only this query, so the browser build can omit the codecs of the others. */
export const encodeSourcesQuery = (): Uint8Array => Uint8Array.of(QUERIES.indexOf('sources'))

/** Throws Malformed. */
export const decodeSources = (reply: Uint8Array): readonly ClusterId[] =>
  readToEnd(new ByteReader(reply.subarray(1)), readSession)

/** Layout: flags u8 · [stored] · [transaction · [next]]. */
export function writeVersions<V>(
  writer: ByteWriter,
  { stored, intent }: RowVersions<V>,
  write: (writer: ByteWriter, version: V) => void
): void {
  writer.u8((stored ? HAS_STORED : 0) | (intent ? HAS_INTENT : 0) | (intent?.next ? HAS_NEXT : 0))
  if (stored !== undefined) write(writer, stored)
  if (intent !== undefined) writer.text(intent.transaction)
  if (intent?.next !== undefined) write(writer, intent.next)
}

export function readVersions<V>(
  reader: ByteReader,
  read: (reader: ByteReader) => V
): RowVersions<V> {
  const flags = reader.flags(HAS_STORED | HAS_INTENT | HAS_NEXT)
  const stored = flags & HAS_STORED ? read(reader) : undefined
  if ((flags & HAS_INTENT) === 0) return { stored, intent: undefined }
  const transaction = reader.text()
  return { stored, intent: { transaction, next: flags & HAS_NEXT ? read(reader) : undefined } }
}

export function readToEnd<T>(reader: ByteReader, read: (reader: ByteReader) => T): T[] {
  const items: T[] = []
  while (reader.remaining > 0) items.push(read(reader))
  return items
}

function writeVersion(writer: ByteWriter, { revision, content }: Version): void {
  writeContent(writer.varint(revision), content)
}

function readVersion(reader: ByteReader): Version {
  return { revision: reader.varint(), content: readContent(reader) }
}

function readRow(reader: ByteReader): CutRow {
  const key = readKey(reader)
  const { stored, intent } = readVersions(reader, readVersion)
  return { key, stored, intent }
}

function decodeTyped<Type, T>(
  bytes: Uint8Array,
  types: readonly Type[],
  read: (type: Type, reader: ByteReader) => T
): T {
  const reader = new ByteReader(bytes)
  const type = types[reader.u8()]
  if (type === undefined) throw new Malformed('unknown type of a backup query')
  const value = read(type, reader)
  reader.end()
  return value
}
