import { deflateRawSync } from 'node:zlib'
import { crc32 } from '../../base/platform/crc32.ts'
import { type BackupRecord, RECORD } from '../../base/protocol/backup/records.ts'
import { ByteWriter, concatBytes, utf8 } from '../../base/protocol/bytes.ts'
import {
  bytes,
  checked,
  converted,
  type Layout,
  listToEnd,
  maybe,
  signed,
  text,
  u8,
  type ValueOf,
  varint
} from '../../base/protocol/encoding/layout.ts'
import { optional, type Part, struct } from '../../base/protocol/encoding/struct.ts'
import { type ClusterId, HEX_ID } from '../../base/protocol/ids.ts'
import { KEY_BYTES_MAX } from '../../base/protocol/limits.ts'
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

/** One of `kinds`, as its index + 1. It is read as undefined if there is no such kind. */
const kindOf = <Kind>(kinds: readonly Kind[]) =>
  converted(
    u8,
    (number) => kinds[number - 1] as Kind,
    (kind) => kinds.indexOf(kind) + 1
  )

/** The place of a file in an archive. */
export type ArchiveLink = ValueOf<typeof ARCHIVE_LINK>
const ARCHIVE_LINK = checked(
  struct({
    /** A gap stands for changes that the history no longer had. */
    kind: kindOf(LINK_KINDS),
    /** The file covers the stamps above `after`, up to `stamp`. In a full backup they are equal. */
    after: varint,
    stamp: varint,
    /** The stamp of the latest full backup, which may not have been written yet. */
    fullAt: varint
  }),
  ({ kind, after, stamp, fullAt }) =>
    (!kind || fullAt > stamp || (kind === 'full' ? after !== stamp : after >= stamp)) &&
    'its place in the archive is invalid'
)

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

const SCOPE = struct({
  kind: checked(kindOf(SCOPE_KINDS), (kind) => !kind && 'the scope of the backup is unknown'),
  name: text()
})
const CORRECTED = { clockOffsetMs: signed, scope: optional(SCOPE) }

/** What each version of the format has in its header, after the prefix. */
const ADDED_FIELDS: Readonly<Record<number, Part>> = {
  [FORMAT_VERSION.keys]: {},
  [FORMAT_VERSION.scoped]: { scope: SCOPE },
  [FORMAT_VERSION.corrected]: CORRECTED,
  [FORMAT_VERSION.archived]: { link: ARCHIVE_LINK, ...CORRECTED }
}

export const headerOf = (version: number): Pick<Layout<BackupHeader>, 'encode' | 'decode'> =>
  checked(
    struct(
      { id: HEX_ID, cluster: HEX_ID, time: varint, counter: varint, prefix: bytes(KEY_BYTES_MAX) },
      ADDED_FIELDS[version] as Record<never, never>,
      { base: maybe(struct({ id: HEX_ID, path: text() })), settledUpTo: listToEnd(varint) }
    ),
    ({ time }) => time > TIME_MAX && `the time ${time} is not a valid date`
  )

export type RecordCounts = Record<BackupRecord['type'], number>
export const RECORD_COUNTS = struct({ put: varint, delete: varint, page: varint })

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
      RECORD.write(block, record)
      if (header.link) block.varint(record.revision ?? 0)
      counts[record.type]++
      if (block.length < BLOCK_BYTES) continue
      await writeBlock(kind, block.finish())
      block = new ByteWriter(2 * BLOCK_BYTES)
    }
  }
  if (block.length > 0) await writeBlock(kind, block.finish())
  await writeBlock(BLOCK.end, RECORD_COUNTS.encode(counts))
  return counts
}

function versionOf({ link, clockOffsetMs, scope }: BackupHeader): number {
  if (link !== undefined) return FORMAT_VERSION.archived
  if (clockOffsetMs !== undefined) return FORMAT_VERSION.corrected
  return scope === undefined ? FORMAT_VERSION.keys : FORMAT_VERSION.scoped
}

const encodeHeader = (header: BackupHeader): Uint8Array =>
  headerOf(versionOf(header)).encode({ ...header, clockOffsetMs: header.clockOffsetMs ?? 0 })
