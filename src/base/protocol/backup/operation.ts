import { unreachable } from '../../platform/assert.ts'
import { type ByteReader, type ByteWriter, Malformed } from '../bytes.ts'
import { type ClusterId, readSession, writeSession } from '../ids.ts'
import { KEY_BYTES_MAX, LOG_NUMBER_MAX } from '../limits.ts'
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

/**
 * One step of a backup in a partition. `begin` takes a snapshot, which stays readable under a
 * lease. `confirm` succeeds only if the partition has not changed since `begin`. `renew` extends
 * the lease, and `release` ends it. The result is `done` on success. Otherwise it is `absent`, or
 * `refused` if there are too many backups.
 */
export interface BackupStep extends BackupRef {
  readonly type: 'backup'
  readonly step: (typeof STEPS)[number]
  /** With `begin`: the longest time for which the leader defers other commands. */
  readonly pauseMs: number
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

export type BackupOperation = BackupStep | PurgeBackup | BeginRestore | Restore

export const BACKUP_OPERATION = {
  backup: 56,
  'purge-backup': 57,
  'begin-restore': 58,
  restore: 59
} as const
const STEPS = ['begin', 'confirm', 'renew', 'release'] as const

// All replicas and versions must agree on the following limits.
export const BACKUP_LEASE_MS = 5 * 60_000
export const BACKUPS_MAX = 16
/** The maximum number of rows or records in one command. */
export const BACKUP_BATCH_MAX = 1_024
/** The highest revision that a restore may set. It leaves half of the range for later writes. */
export const RESTORED_COUNTER_MAX = LOG_NUMBER_MAX / 2

export function isBackupOperation(operation: {
  readonly type: string
}): operation is BackupOperation {
  return Object.hasOwn(BACKUP_OPERATION, operation.type)
}

export function isBackupKind(kind: number): boolean {
  return kind >= BACKUP_OPERATION.backup && kind <= BACKUP_OPERATION.restore
}

/** An estimate of the encoded size. */
export function backupOperationSize(operation: BackupOperation): number {
  if (operation.type !== 'restore') return 64
  return operation.records.reduce((sum, record) => sum + recordSize(record), 0)
}

export function writeBackupOperation(writer: ByteWriter, operation: BackupOperation): void {
  writer.u8(BACKUP_OPERATION[operation.type])
  switch (operation.type) {
    case 'backup':
      writeBackupRef(writer.u8(STEPS.indexOf(operation.step)), operation)
      writer.varint(operation.pauseMs)
      return
    case 'purge-backup':
      writer.varint(operation.position).u8(operation.isLast ? 1 : 0)
      writer.varint(operation.rows.length)
      for (const row of operation.rows) writer.bytes(row)
      return
    case 'begin-restore':
      writeSession(writer, operation.source)
      writer.bytes(operation.prefix).varint(operation.counter)
      return
    case 'restore':
      writer.u8(operation.followsPage ? 1 : 0).varint(operation.records.length)
      for (const record of operation.records) writeRecord(writer, record)
      return
    default:
      unreachable(operation)
  }
}

/** Reads the fields after the tag `kind`, without copying. Throws Malformed. */
export function readBackupOperation(reader: ByteReader, kind: number): BackupOperation {
  const readList = <T>(read: () => T): T[] => reader.list(BACKUP_BATCH_MAX, read)
  switch (kind) {
    case BACKUP_OPERATION.backup: {
      const step = STEPS[reader.u8()]
      if (step === undefined) throw new Malformed('unknown step of a backup')
      return { type: 'backup', step, ...readBackupRef(reader), pauseMs: reader.varint() }
    }
    case BACKUP_OPERATION['purge-backup']: {
      const [position, isLast] = [reader.varint(), reader.boolean()]
      return { type: 'purge-backup', position, isLast, rows: readList(() => reader.bytes()) }
    }
    case BACKUP_OPERATION['begin-restore']: {
      const [source, prefix] = [readSession(reader), reader.bytes(KEY_BYTES_MAX)]
      const counter = reader.varint()
      if (counter <= RESTORED_COUNTER_MAX) return { type: 'begin-restore', source, prefix, counter }
      throw new Malformed(`the revision is ${counter}; the maximum is ${RESTORED_COUNTER_MAX}`)
    }
    default:
      return {
        type: 'restore',
        followsPage: reader.boolean(),
        records: readList(() => readRecord(reader))
      }
  }
}

export function writeBackupRef(writer: ByteWriter, { id, prefix }: BackupRef): void {
  writeSession(writer, id)
  writer.bytes(prefix)
}

export function readBackupRef(reader: ByteReader): BackupRef {
  return { id: readSession(reader), prefix: reader.bytes(KEY_BYTES_MAX) }
}
