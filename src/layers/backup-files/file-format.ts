import { deflateRawSync } from 'node:zlib'
import { crc32 } from '../../base/platform/crc32.ts'
import { readToEnd } from '../../base/protocol/backup/query.ts'
import { type BackupRecord, writeRecord } from '../../base/protocol/backup/records.ts'
import {
  type ByteReader,
  ByteWriter,
  concatBytes,
  Malformed,
  utf8
} from '../../base/protocol/bytes.ts'
import { type ClusterId, readSession, writeSession } from '../../base/protocol/ids.ts'
import { KEY_BYTES_MAX } from '../../base/protocol/limits.ts'
import type { Stamp } from '../../base/protocol/stamp.ts'
import type { Batches } from '../moments/merge.ts'
import { SCOPE_KINDS, type Scope } from './scope.ts'

// docs/contributing/storage-format.md specifies this format.

export const MAGIC: Uint8Array = utf8('KeyMesh backup\n')
/**
 * Only a backup with a scope has version 2. A program that knows no scopes must refuse it, because
 * it would take the file for a backup of the whole prefix. Only a backup with a clock offset has
 * version 3, because a program that ignored it would restore wrong expiry times. Only the files of
 * an archive have version 4.
 */
export const FORMAT_VERSION = { keys: 1, scoped: 2, corrected: 3, archived: 4 } as const
export const BLOCK = {
  header: 1,
  users: 2,
  records: 3,
  end: 4,
  steps: 5,
  revisedRecords: 6
} as const
export const BLOCK_HEAD_BYTES = 13
/** The limit for a block's payload, both compressed and uncompressed. */
export const BLOCK_BYTES_MAX = 4 * 1024 * 1024
/** A block of records is closed once it has at least this many bytes. */
export const BLOCK_BYTES = 256 * 1024
const COMPRESSION = { level: 1 } as const
/** The largest time that a Date can hold. */
const TIME_MAX = 8.64e15
const LINK_KINDS = ['full', 'changes', 'gap'] as const

/** The place of a file in an archive. */
export interface ArchiveLink {
  /** A gap stands for changes that the history no longer had. */
  readonly kind: (typeof LINK_KINDS)[number]
  /** The file covers the stamps above `after`, up to `stamp`. In a full backup they are equal. */
  readonly after: Stamp
  readonly stamp: Stamp
  /** The stamp of the latest full backup, which may not have been written yet. */
  readonly fullAt: Stamp
}

/** Only the full backups of an archive keep revisions, whose order a restore preserves. */
export type RevisedRecord = BackupRecord & { readonly revision?: number }

export interface BackupHeader {
  readonly link?: ArchiveLink | undefined
  readonly id: string
  readonly cluster: ClusterId
  /** The moment of the backup, in Unix ms. */
  readonly time: number
  /** The date minus the cluster time, in which the records expire. Unset if it is 0. */
  readonly clockOffsetMs?: number | undefined
  /** The highest revision counter of any partition. */
  readonly counter: number
  readonly prefix: Uint8Array
  /** Set if the backup has only a part of the store at `prefix`. */
  readonly scope?: Scope | undefined
  /** Set in an incremental backup. `path` is relative to the directory of this backup. */
  readonly base: { readonly id: string; readonly path: string } | undefined
  /** `Cut.settledUpTo` of each partition. */
  readonly settledUpTo: readonly number[]
}

export type RecordCounts = Record<BackupRecord['type'], number>

export interface BackupContents {
  readonly header: BackupHeader
  /** The encoded users and roles, if the backup has them. */
  readonly users: Uint8Array | undefined
  readonly records: Batches<RevisedRecord> | Iterable<readonly RevisedRecord[]>
  /** The contents of the blocks of steps. */
  readonly steps?: AsyncIterable<Uint8Array> | undefined
}

/** Passes the file to `write` block by block. */
export async function writeBackupFile(
  { header, users, records, steps }: BackupContents,
  write: (bytes: Uint8Array) => Promise<void>
): Promise<RecordCounts> {
  let checksum = 0
  const writeBlock = async (kind: number, content: Uint8Array): Promise<void> => {
    const payload = deflateRawSync(content, COMPRESSION)
    const head = new ByteWriter().u8(kind).u32(payload.length).u32(crc32(payload))
    checksum = crc32(head.written, checksum)
    await write(concatBytes([head.u32(checksum).finish(), payload]))
  }
  await write(Uint8Array.of(...MAGIC, versionOf(header)))
  await writeBlock(BLOCK.header, encodeHeader(header))
  if (users !== undefined) await writeBlock(BLOCK.users, users)
  for await (const content of steps ?? []) await writeBlock(BLOCK.steps, content)
  const kind = header.link ? BLOCK.revisedRecords : BLOCK.records
  const counts = { put: 0, delete: 0, page: 0 }
  let block = new ByteWriter()
  for await (const batch of records) {
    for (const record of batch) {
      writeRecord(block, record)
      if (header.link) block.varint(record.revision ?? 0)
      counts[record.type]++
      if (block.length < BLOCK_BYTES) continue
      await writeBlock(kind, block.finish())
      block = new ByteWriter(2 * BLOCK_BYTES)
    }
  }
  if (block.length > 0) await writeBlock(kind, block.finish())
  await writeBlock(BLOCK.end, encodeCounts(counts))
  return counts
}

export function encodeCounts(counts: RecordCounts): Uint8Array {
  return new ByteWriter().varint(counts.put).varint(counts.delete).varint(counts.page).finish()
}

function versionOf({ link, clockOffsetMs, scope }: BackupHeader): number {
  if (link !== undefined) return FORMAT_VERSION.archived
  if (clockOffsetMs !== undefined) return FORMAT_VERSION.corrected
  return scope === undefined ? FORMAT_VERSION.keys : FORMAT_VERSION.scoped
}

function encodeHeader(header: BackupHeader): Uint8Array {
  const { id, cluster, time, counter, prefix, scope, base, settledUpTo, link } = header
  const writer = new ByteWriter()
  writeSession(writer, id)
  writeSession(writer, cluster)
  writer.varint(time).varint(counter).bytes(prefix)
  if (link)
    writer
      .u8(LINK_KINDS.indexOf(link.kind) + 1)
      .varint(link.after)
      .varint(link.stamp)
      .varint(link.fullAt)
  if (versionOf(header) >= FORMAT_VERSION.corrected)
    writer.signed(header.clockOffsetMs ?? 0).u8(scope ? 1 : 0)
  if (scope !== undefined) writer.u8(SCOPE_KINDS.indexOf(scope.kind) + 1).text(scope.name)
  writer.u8(base === undefined ? 0 : 1)
  if (base !== undefined) {
    writeSession(writer, base.id)
    writer.text(base.path)
  }
  for (const revision of settledUpTo) writer.varint(revision)
  return writer.finish()
}

/** Throws Malformed. */
export function readHeader(reader: ByteReader, version: number): BackupHeader {
  const isCorrected = version >= FORMAT_VERSION.corrected
  const hasScope = (): boolean =>
    isCorrected ? reader.boolean() : version === FORMAT_VERSION.scoped
  const header = {
    id: readSession(reader),
    cluster: readSession(reader),
    time: reader.varint(),
    counter: reader.varint(),
    prefix: reader.bytes(KEY_BYTES_MAX),
    ...(version === FORMAT_VERSION.archived && { link: readLink(reader) }),
    ...(isCorrected && { clockOffsetMs: reader.signed() }),
    ...(hasScope() && { scope: readScope(reader) }),
    base: reader.boolean() ? { id: readSession(reader), path: reader.text() } : undefined,
    settledUpTo: readToEnd(reader, () => reader.varint())
  }
  if (header.time > TIME_MAX) throw new Malformed(`the time ${header.time} is not a valid date`)
  return header
}

function readLink(reader: ByteReader): ArchiveLink {
  const kind = LINK_KINDS[reader.u8() - 1]
  const [after, stamp, fullAt] = [reader.varint(), reader.varint(), reader.varint()]
  if (kind === undefined || fullAt > stamp || (kind === 'full' ? after !== stamp : after >= stamp))
    throw new Malformed('its place in the archive is invalid')
  return { kind, after, stamp, fullAt }
}

function readScope(reader: ByteReader): Scope {
  const kind = SCOPE_KINDS[reader.u8() - 1]
  if (kind === undefined) throw new Malformed('the scope of the backup is unknown')
  return { kind, name: reader.text() }
}
