import {
  type BackupKind,
  type BackupRef,
  isPlainBackup,
  readBackupKind,
  readBackupRef,
  writeBackupKind,
  writeBackupRef
} from '../../../base/protocol/backup/operation.ts'
import {
  decodeBackupReply,
  type RowVersions,
  readVersions,
  writeVersions
} from '../../../base/protocol/backup/query.ts'
import type { BarrierStep } from '../../../base/protocol/barrier.ts'
import { ByteReader, ByteWriter, equalBytes, Malformed } from '../../../base/protocol/bytes.ts'
import { type ClusterId, readSession, writeSession } from '../../../base/protocol/ids.ts'
import { decodeRecord, HASH_BYTES } from '../../../base/protocol/key-record.ts'
import type { PageSet } from '../../../base/protocol/redis/pages.ts'
import { NEVER_SEALED, STORED_SEAL, type StoredSeal } from '../../../base/protocol/seal.ts'
import { stateSlab } from '../../../base/protocol/slab.ts'
import { decodeFlushed } from '../redis/databases.ts'
import { checkPageRow } from '../redis/pages.ts'
import { isLargeCopy } from '../rows/lost-record.ts'
import { hashItem, type ItemHash, type MultisetHash } from '../rows/multiset-hash.ts'
import { hasValidHash, recordHash, sealRecord } from '../rows/record-hash.ts'
import { BACKUP_PREFIX, DATA_PREFIX } from '../rows/row-keys.ts'
import type { RecordPart, Table } from '../rows/rows.ts'

export interface OpenBackup extends BackupRef, BackupKind {
  /** The group's revision counter when the backup began. Also part of the key of each saved row. */
  readonly position: number
  /** Between `position` and this counter value, the group applied only backup commands. */
  unchangedUpTo: number
  /** The end of the lease, in group time. */
  expiresAt: number
  /**
   * The changes from this block of the history on are reversed. It is 0 once no earlier block has a
   * change above the stamp, and reads must wait for that.
   */
  rewoundTo: number
}

export interface PastRestore {
  readonly source: ClusterId
  readonly prefix: Uint8Array
  /** The group's revision counter when the restore began. */
  readonly position: number
}

/** Pages that a restore has written ahead of the key that will own them. */
export interface StagedPages {
  readonly pageSet: PageSet
  readonly key: Uint8Array
  readonly expiresAt: number
}

export interface Barrier extends Pick<BarrierStep, 'id' | 'prefixes'> {
  /** The end of the lease, in group time. */
  readonly expiresAt: number
}

export interface Registry {
  backups: readonly OpenBackup[]
  restores: readonly PastRestore[]
  staged: readonly StagedPages[]
  barriers: readonly Barrier[]
  seal: StoredSeal
}

/** A row as it was when a backup began and, if it had an intent, as a commit would write it. */
export type SavedRow = RowVersions<Uint8Array>

/** Passed to `savedKey` for the row that describes the partition at the start of a backup. */
export const CUT_ROW = new Uint8Array(0)
/** The same for the row with the flushes whose keys were still stored then. */
export const FLUSHED_ROW = Uint8Array.of(0x64)
const SAVED_HEAD_BYTES = 9
/** Takes the place of the flags in a saved row that begins with a second hash. */
const HAS_OWN_HASH = 0x80
const PLAIN_VERSION = 1
const VERSION_WITH_KINDS = 2
const VERSION_WITH_BARRIERS = 3

/** The rows under BACKUP_PREFIX. Each begins with its hash, like the record of a key. */
export class BackupRows {
  /** Call `saveRegistry` after a change. */
  readonly registry: Registry
  readonly #table: Table
  readonly #hash: MultisetHash

  /** Loads the registry from `table`. Throws Malformed if it is invalid. */
  constructor(table: Table, hash: MultisetHash) {
    this.#table = table
    this.#hash = hash
    const row = table.get(BACKUP_PREFIX)
    this.registry = row
      ? decodeRegistry(row)
      : { backups: [], restores: [], staged: [], barriers: [], seal: NEVER_SEALED }
  }

  saveRegistry(): void {
    const { backups, restores, staged, barriers, seal } = this.registry
    this.delete(BACKUP_PREFIX)
    if (backups.length + restores.length + staged.length + barriers.length + seal.epoch === 0)
      return
    this.add(BACKUP_PREFIX, encodeRegistry(this.registry))
  }

  /** Requires: the row does not exist. */
  add(rowKey: Uint8Array, content: Uint8Array): void {
    const row = stateSlab.allocate(HASH_BYTES + content.length)
    row.set(content, HASH_BYTES)
    this.#hash.add(hashOfBackupRow(rowKey, sealRecord(rowKey, row)))
    this.#table.set(rowKey, row)
  }

  replace(rowKey: Uint8Array, content: Uint8Array): void {
    this.delete(rowKey)
    this.add(rowKey, content)
  }

  delete(rowKey: Uint8Array): void {
    const row = this.#table.get(rowKey, 'head')
    if (row === undefined) return
    this.#hash.remove(hashOfBackupRow(rowKey, row))
    this.#table.set(rowKey, undefined)
  }
}

/** The key under which the backup at `position` saves the row `original`. */
export function savedKey(position: number, original: Uint8Array): Uint8Array {
  const writer = new ByteWriter(SAVED_HEAD_BYTES + original.length).raw(BACKUP_PREFIX)
  writer.u32(Math.floor(position / 2 ** 32)).u32(position >>> 0)
  return stateSlab.copy(writer.raw(original).finish())
}

export const originalKey = (saved: Uint8Array): Uint8Array => saved.subarray(SAVED_HEAD_BYTES)

/**
 * Layout, after the row's hash: flags u8 · [the row at the cut] · [tag of a prepared transaction ·
 * [the row that it writes]].
 *
 * A large record that was read as a `copy` may be a placeholder on some replicas. The flags then
 * follow HAS_OWN_HASH and a hash that omits the value, which counts for the partition instead.
 */
export function encodeSavedRow(rowKey: Uint8Array, row: SavedRow, part: RecordPart): Uint8Array {
  const { stored, intent } = row
  const writer = new ByteWriter((stored?.length ?? 0) + (intent?.next?.length ?? 0) + 64)
  if (part === 'copy' && isSavedKey(rowKey) && stored !== undefined && isLargeCopy(stored)) {
    const rest = encodeSavedRow(rowKey, { stored: stored.subarray(0, HASH_BYTES), intent }, part)
    const [a, b] = hashItem(rowKey, rest, 0)
    writer
      .u8(HAS_OWN_HASH)
      .u32(a >>> 0)
      .u32(b >>> 0)
  }
  writeVersions(writer, row, (_, version) => writer.bytes(version))
  return writer.finish()
}

export function decodeSavedRow(row: Uint8Array): SavedRow {
  const start = row[HASH_BYTES] === HAS_OWN_HASH ? 2 * HASH_BYTES + 1 : HASH_BYTES
  return readVersions(new ByteReader(row.subarray(start)), (reader) => reader.bytes())
}

/** Whether the row is a backup's copy of a record or a page. */
export const isSavedRow = (rowKey: Uint8Array): boolean =>
  rowKey[0] === BACKUP_PREFIX[0] && rowKey.length > SAVED_HEAD_BYTES + FLUSHED_ROW.length

const isSavedKey = (rowKey: Uint8Array): boolean => rowKey[SAVED_HEAD_BYTES] === DATA_PREFIX[0]

/** What a row under BACKUP_PREFIX adds to the hash of its partition. Needs only the row's head. */
export function hashOfBackupRow(rowKey: Uint8Array, row: Uint8Array): ItemHash {
  const hasOwnHash = isSavedKey(rowKey) && row[HASH_BYTES] === HAS_OWN_HASH
  return recordHash(hasOwnHash ? row.subarray(HASH_BYTES + 1) : row)
}

/** Throws Malformed if the row does not match its hash or cannot be decoded. */
export function checkBackupRow(rowKey: Uint8Array, row: Uint8Array): void {
  if (!hasValidHash(rowKey, row)) throw new Malformed('a backup row does not match its hash')
  const original = originalKey(rowKey)
  if (rowKey.length === BACKUP_PREFIX.length) decodeRegistry(row)
  else if (original.length === 0) decodeBackupReply(row.subarray(HASH_BYTES))
  else if (equalBytes(original, FLUSHED_ROW)) decodeFlushed(row.subarray(HASH_BYTES))
  else {
    const { stored, intent } = decodeSavedRow(row)
    for (const version of [stored, intent?.next].filter((one) => one !== undefined)) {
      if (original[0] === DATA_PREFIX[0]) decodeRecord(version)
      else checkPageRow(original, version)
    }
  }
}

/**
 * Layout, after the row's hash: version u8 · lists of the open backups, the last 16 restores, and
 * the page sets that are being restored. Version 2 adds `rewoundTo` and the kind to each backup,
 * and is written only while one is not plain. Version 3 also appends the write barriers and the
 * seal, and is written only while there is a barrier, or once there has been a seal.
 */
function encodeRegistry({ backups, restores, staged, barriers, seal }: Registry): Uint8Array {
  const oldVersion = backups.every(isPlainBackup) ? PLAIN_VERSION : VERSION_WITH_KINDS
  const version = barriers.length + seal.epoch > 0 ? VERSION_WITH_BARRIERS : oldVersion
  const writer = new ByteWriter().u8(version).varint(backups.length)
  for (const backup of backups) {
    writeBackupRef(writer, backup)
    writer.varint(backup.position).varint(backup.unchangedUpTo).varint(backup.expiresAt)
    if (version === PLAIN_VERSION) continue
    writeBackupKind(writer.varint(backup.rewoundTo), backup)
  }
  writer.varint(restores.length)
  for (const { source, prefix, position } of restores) {
    writeSession(writer, source)
    writer.bytes(prefix).varint(position)
  }
  writer.varint(staged.length)
  for (const { pageSet, key, expiresAt } of staged) {
    writeSession(writer, pageSet)
    writer.bytes(key).varint(expiresAt)
  }
  if (version === VERSION_WITH_BARRIERS) writer.varint(barriers.length)
  for (const { id, expiresAt, prefixes } of barriers) {
    writeSession(writer, id)
    writer.varint(expiresAt).varint(prefixes.length)
    for (const prefix of prefixes) writer.bytes(prefix)
  }
  if (seal.epoch > 0) STORED_SEAL.write(writer, seal)
  return writer.finish()
}

function decodeRegistry(row: Uint8Array): Registry {
  const reader = new ByteReader(row.slice(HASH_BYTES))
  const version = reader.u8()
  if (version < PLAIN_VERSION || version > VERSION_WITH_BARRIERS)
    throw new Malformed('unknown version of the list of backups')
  const readList = <T>(read: () => T): T[] => reader.list(reader.remaining, read)
  const backups = readList(() => ({
    ...readBackupRef(reader),
    position: reader.varint(),
    unchangedUpTo: reader.varint(),
    expiresAt: reader.varint(),
    ...(version === PLAIN_VERSION
      ? { rewoundTo: 0 }
      : { rewoundTo: reader.varint(), ...readBackupKind(reader) })
  }))
  const restores = readList(() => {
    return { source: readSession(reader), prefix: reader.bytes(), position: reader.varint() }
  })
  const staged = readList(() => {
    return { pageSet: readSession(reader), key: reader.bytes(), expiresAt: reader.varint() }
  })
  const readBarrier = (): Barrier => ({
    id: readSession(reader),
    expiresAt: reader.varint(),
    prefixes: readList(() => reader.bytes())
  })
  const barriers = version === VERSION_WITH_BARRIERS ? readList(readBarrier) : []
  const hasSeal = version === VERSION_WITH_BARRIERS && reader.remaining > 0
  const seal = hasSeal ? STORED_SEAL.read(reader) : NEVER_SEALED
  reader.end()
  return { backups, restores, staged, barriers, seal }
}
