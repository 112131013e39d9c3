import { type ByteReader, type ByteWriter, Malformed } from '../bytes.ts'
import { type ClusterId, readSession, writeSession } from '../ids.ts'
import { KEY_BYTES_MAX, LOG_NUMBER_MAX } from '../limits.ts'
import type { Codecs } from '../operation-codec.ts'
import type { Stamp } from '../stamp.ts'
import { type BackupRecord, readRecord, recordSize, writeRecord } from './records.ts'

/**
 * Identifies a backup in all partitions. It includes the key prefix, so that permissions can be
 * checked.
 */
export interface BackupRef {
  /** 32 random hex digits. */
  readonly id: string
  readonly prefix: Uint8Array
}

/** The variants of a backup that cluster version 4 adds. */
export interface BackupKind {
  /** It serves `kv.snapshot`: it has a short lease and its own limit, and includes leased keys. */
  readonly isSnapshot?: boolean | undefined
  /**
   * It shows the moment of this stamp, and needs no `confirm`. The partition must be closed up to
   * the stamp, and have all later changes in its history.
   */
  readonly stamp?: Stamp | undefined
}

/**
 * One step of a backup in a partition. `begin` takes a snapshot, which stays readable under a
 * lease. `confirm` succeeds only if the partition has not changed since `begin`. `renew` extends
 * the lease, and `release` ends it. The result is `done` on success. Otherwise it is `absent`, or
 * `refused` if there are too many backups.
 *
 * `hold` begins a backup without a lease in a sealed partition. It ends only with the seal, or by a
 * `hold` or `release-held` with a higher id.
 */
export interface BackupStep extends BackupRef, BackupKind {
  readonly type: 'backup'
  readonly step: (typeof STEPS)[number]
  /** With `begin`: the longest time for which the leader defers other commands. */
  readonly pauseMs: number
}

/** Proposed by the leader to reverse the next blocks of the history in a backup with a stamp. */
export interface RewindBackup {
  readonly type: 'rewind-backup'
  /** The group's revision counter at the backup's `begin`. */
  readonly position: number
}

/**
 * Proposed by the leader to delete the temporary rows of a backup or restore whose lease has ended.
 */
export interface PurgeBackup {
  readonly type: 'purge-backup'
  /**
   * The group's revision counter at the moment that the backup captured, or 0 if there is no
   * backup.
   */
  readonly position: number
  /** The keys of the rows whose saved copies are to be deleted. */
  readonly rows: readonly Uint8Array[]
  readonly isLast: boolean
}

/**
 * Raises the group's revision counter to at least `counter`, and ends the locks and watches on keys
 * with `prefix`.
 */
export interface BeginRestore {
  readonly type: 'begin-restore'
  readonly source: ClusterId
  readonly prefix: Uint8Array
  readonly counter: number
}

/**
 * Applies the records in order, and stops before the first one whose key a transaction holds. The
 * `counted` result is the number of records applied.
 */
export interface Restore {
  readonly type: 'restore'
  /**
   * Whether the previous command ended with a page of a Redis value. If the lease on the pages
   * restored so far has since ended, the result is `absent`.
   */
  readonly followsPage: boolean
  readonly records: readonly BackupRecord[]
}

export type BackupOperation = BackupStep | RewindBackup | PurgeBackup | BeginRestore | Restore

const STEPS = ['begin', 'confirm', 'renew', 'release', 'hold', 'release-held'] as const
const PLAIN_STEP = 56
const STEP_WITH_KIND = 62

// All replicas and versions must agree on the following limits.
export const BACKUP_LEASE_MS = 5 * 60_000
export const SNAPSHOT_LEASE_MS = 30_000
/** The maximum number of rows or records in one command. */
export const BACKUP_BATCH_MAX = 1_024
/** The highest revision that a restore may set. It leaves half of the range for later writes. */
export const RESTORED_COUNTER_MAX = LOG_NUMBER_MAX / 2

export const leaseMsOf = ({ isSnapshot }: BackupKind): number =>
  isSnapshot ? SNAPSHOT_LEASE_MS : BACKUP_LEASE_MS

export const isPlainBackup = ({ isSnapshot, stamp }: BackupKind): boolean =>
  !isSnapshot && stamp === undefined

export const isHoldStep = ({ step }: BackupStep): boolean =>
  step === 'hold' || step === 'release-held'

export const BACKUP_CODECS: Codecs<BackupOperation> = {
  backup: {
    tags: [PLAIN_STEP, STEP_WITH_KIND],
    tagOf: (operation) => (isPlainBackup(operation) ? PLAIN_STEP : STEP_WITH_KIND),
    size: () => 64,
    write(writer, operation) {
      writeBackupRef(writer.u8(STEPS.indexOf(operation.step)), operation)
      writer.varint(operation.pauseMs)
      if (!isPlainBackup(operation)) writeBackupKind(writer, operation)
    },
    read(reader, tag) {
      const step = STEPS[reader.u8()]
      if (step === undefined) throw new Malformed('unknown step of a backup')
      const fields = { step, ...readBackupRef(reader), pauseMs: reader.varint() }
      if (tag === PLAIN_STEP) return { type: 'backup', ...fields }
      const kind = readBackupKind(reader)
      if (isPlainBackup(kind)) throw new Malformed('a plain backup has the wrong tag')
      return { type: 'backup', ...fields, ...kind }
    }
  },
  'rewind-backup': {
    tags: [63],
    size: () => 8,
    write: (writer, { position }) => void writer.varint(position),
    read: (reader) => ({ type: 'rewind-backup', position: reader.varint() })
  },
  'purge-backup': {
    tags: [57],
    size: () => 64,
    write(writer, { position, isLast, rows }) {
      writer.varint(position).u8(isLast ? 1 : 0)
      writer.varint(rows.length)
      for (const row of rows) writer.bytes(row)
    },
    read(reader) {
      const [position, isLast] = [reader.varint(), reader.boolean()]
      const rows = Array.from({ length: reader.count(BACKUP_BATCH_MAX) }, () => reader.bytes())
      return { type: 'purge-backup', position, isLast, rows }
    }
  },
  'begin-restore': {
    tags: [58],
    size: () => 64,
    write(writer, { source, prefix, counter }) {
      writeSession(writer, source)
      writer.bytes(prefix).varint(counter)
    },
    read(reader) {
      const [source, prefix] = [readSession(reader), reader.bytes(KEY_BYTES_MAX)]
      const counter = reader.varint()
      if (counter <= RESTORED_COUNTER_MAX) return { type: 'begin-restore', source, prefix, counter }
      throw new Malformed(`the revision is ${counter}; the maximum is ${RESTORED_COUNTER_MAX}`)
    }
  },
  restore: {
    tags: [59],
    size: ({ records }) => records.reduce((sum, record) => sum + recordSize(record), 0),
    write(writer, { followsPage, records }) {
      writer.u8(followsPage ? 1 : 0).varint(records.length)
      for (const record of records) writeRecord(writer, record)
    },
    read: (reader) => ({
      type: 'restore',
      followsPage: reader.boolean(),
      records: Array.from({ length: reader.count(BACKUP_BATCH_MAX) }, () => readRecord(reader))
    })
  }
}

export function writeBackupRef(writer: ByteWriter, { id, prefix }: BackupRef): void {
  writeSession(writer, id)
  writer.bytes(prefix)
}

export function readBackupRef(reader: ByteReader): BackupRef {
  return { id: readSession(reader), prefix: reader.bytes(KEY_BYTES_MAX) }
}

export function writeBackupKind(writer: ByteWriter, { isSnapshot, stamp }: BackupKind): void {
  writer.u8(isSnapshot ? 1 : 0).u8(stamp === undefined ? 0 : 1)
  if (stamp !== undefined) writer.varint(stamp)
}

export function readBackupKind(reader: ByteReader): BackupKind {
  return { isSnapshot: reader.boolean(), stamp: reader.boolean() ? reader.varint() : undefined }
}
