import { COPY_TARGET, type CopyTarget } from '../../../base/protocol/backup/copy-target.ts'
import {
  BACKUP_KIND,
  BACKUP_REF,
  type BackupKind,
  type BackupRef,
  isPlainBackup
} from '../../../base/protocol/backup/operation.ts'
import {
  BACKUP_REPLY,
  type RowVersions,
  readVersions,
  writeVersions
} from '../../../base/protocol/backup/query.ts'
import { NEVER_SEALED, STORED_SEAL, type StoredSeal } from '../../../base/protocol/backup/seal.ts'
import { ByteReader, ByteWriter, equalBytes, Malformed } from '../../../base/protocol/bytes.ts'
import {
  anyCount,
  bytes,
  constant,
  list,
  type ValueOf,
  varint
} from '../../../base/protocol/encoding/layout.ts'
import { orElse, struct, trailing } from '../../../base/protocol/encoding/struct.ts'
import { versioned } from '../../../base/protocol/encoding/union.ts'
import { HEX_ID } from '../../../base/protocol/ids.ts'
import { decodeRecord, HASH_BYTES } from '../../../base/protocol/keys/record.ts'
import { FLUSHED_KEYS } from '../redis/databases.ts'
import { checkPageRow } from '../redis/pages.ts'
import { isLargeCopy } from '../rows/lost-record.ts'
import { hashItem, type ItemHash, type MultisetHash } from '../rows/multiset-hash.ts'
import { hasValidHash, recordHash, sealedRow } from '../rows/record-hash.ts'
import { BACKUP_PREFIX, DATA_PREFIX, numberedKey } from '../rows/row-keys.ts'
import type { RecordPart, Table } from '../rows/rows.ts'
import { UNREAD_RECORDS, type UnreadRecord } from '../rows/unread-record.ts'
import { varintLength } from '../rows/varints.ts'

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

export type PastRestore = ValueOf<typeof PAST_RESTORE>
const PAST_RESTORE = struct({
  /** The id of a cluster. */
  source: HEX_ID,
  prefix: bytes(),
  /** The group's revision counter when the restore began. */
  position: varint
})

/** Pages that a restore has written ahead of the key that will own them. */
export type StagedPages = ValueOf<typeof STAGED_PAGES>
const STAGED_PAGES = struct({ pageSet: HEX_ID, key: bytes(), expiresAt: varint })

export type Barrier = ValueOf<typeof BARRIER>
const BARRIER = struct({
  id: HEX_ID,
  /** The end of the lease, in group time. */
  expiresAt: varint,
  prefixes: list(anyCount, bytes())
})

export interface Registry {
  backups: readonly OpenBackup[]
  restores: readonly PastRestore[]
  staged: readonly StagedPages[]
  barriers: readonly Barrier[]
  seal: StoredSeal
  copyTargets: readonly CopyTarget[]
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
/** In such a row, the length of the record follows both hashes, that mark and the flags. */
const LARGE_COPY_AT = 2 * HASH_BYTES + 2

const BACKUP = struct(BACKUP_REF, { position: varint, unchangedUpTo: varint, expiresAt: varint })
const PLAIN_BACKUPS = list(anyCount, struct(BACKUP, { rewoundTo: constant(0) }))
const BACKUPS = list(anyCount, struct(BACKUP, { rewoundTo: varint }, BACKUP_KIND))
/** The last 16 restores, and the page sets that are being restored. */
const RESTORES = { restores: list(anyCount, PAST_RESTORE), staged: list(anyCount, STAGED_PAGES) }
const NO_BARRIERS = { barriers: constant([]), seal: constant(NEVER_SEALED) }
const BARRIERS = {
  barriers: list(anyCount, BARRIER),
  seal: orElse(trailing(STORED_SEAL), NEVER_SEALED)
}
const NO_COPIES = { copyTargets: constant([]) }
const COPIES = { copyTargets: list(anyCount, COPY_TARGET) }

/** Follows the row's hash. It is written in the lowest version that can hold it. */
const REGISTRY = versioned<Registry>(
  {
    1: struct({ backups: PLAIN_BACKUPS }, RESTORES, NO_COPIES, NO_BARRIERS),
    2: struct({ backups: BACKUPS }, RESTORES, NO_COPIES, NO_BARRIERS),
    3: struct({ backups: BACKUPS }, RESTORES, NO_COPIES, BARRIERS),
    4: struct({ backups: BACKUPS }, RESTORES, COPIES, BARRIERS)
  },
  ({ backups, barriers, seal, copyTargets }) => {
    if (copyTargets.length > 0) return 4
    return barriers.length + seal.epoch > 0 ? 3 : backups.every(isPlainBackup) ? 1 : 2
  },
  () => 'unknown version of the list of backups'
)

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
      : { backups: [], restores: [], staged: [], barriers: [], seal: NEVER_SEALED, copyTargets: [] }
  }

  saveRegistry(): void {
    const { seal, ...lists } = this.registry
    this.delete(BACKUP_PREFIX)
    if (seal.epoch === 0 && Object.values(lists).every(({ length }) => length === 0)) return
    const stored = { ...this.registry, seal: seal.epoch > 0 ? seal : NEVER_SEALED }
    this.add(BACKUP_PREFIX, REGISTRY.encode(stored))
  }

  /** Requires: the row does not exist. `unread` is the record that `content` leaves out. */
  add(rowKey: Uint8Array, content: Uint8Array, unread?: UnreadRecord): void {
    const row = sealedRow(rowKey, [content])
    this.#hash.add(hashOfBackupRow(rowKey, row))
    if (unread === undefined) this.#table.set(rowKey, row)
    else unread.copyTo(rowKey, { bytes: row, at: LARGE_COPY_AT + varintLength(unread.length) })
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
export const savedKey = (position: number, original: Uint8Array): Uint8Array =>
  numberedKey(BACKUP_PREFIX, position, original)

export const originalKey = (saved: Uint8Array): Uint8Array => saved.subarray(SAVED_HEAD_BYTES)

/**
 * Layout, after the row's hash: flags u8 · [the row at the cut] · [tag of a prepared transaction ·
 * [the row that it writes]].
 *
 * A large record that was read as a `copy` may be a placeholder on some replicas. The flags then
 * follow HAS_OWN_HASH and a hash that omits the value, which counts for the partition instead. An
 * unread record is left out, except for its length.
 */
export function encodeSavedRow(rowKey: Uint8Array, row: SavedRow, part: RecordPart): Uint8Array {
  const { stored, intent } = row
  const writer = new ByteWriter((stored?.length ?? 0) + (intent?.next?.length ?? 0) + 64)
  const unread = stored && UNREAD_RECORDS.get(stored)
  if (part === 'copy' && isSavedKey(rowKey) && stored && isLargeCopy(unread ?? stored)) {
    const rest = encodeSavedRow(rowKey, { stored: stored.subarray(0, HASH_BYTES), intent }, part)
    const [a, b] = hashItem(rowKey, rest, 0)
    writer
      .u8(HAS_OWN_HASH)
      .u32(a >>> 0)
      .u32(b >>> 0)
  }
  writeVersions(writer, row, (_, version) =>
    unread && version === stored ? writer.varint(unread.length) : writer.bytes(version)
  )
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
  else if (original.length === 0) BACKUP_REPLY.decode(row.subarray(HASH_BYTES))
  else if (equalBytes(original, FLUSHED_ROW)) FLUSHED_KEYS.decode(row.subarray(HASH_BYTES))
  else {
    const { stored, intent } = decodeSavedRow(row)
    for (const version of [stored, intent?.next].filter((one) => one !== undefined)) {
      if (original[0] === DATA_PREFIX[0]) decodeRecord(version)
      else checkPageRow(original, version)
    }
  }
}

const decodeRegistry = (row: Uint8Array): Registry => REGISTRY.decode(row.slice(HASH_BYTES))
