import type { Codec } from '../commands/operation-codec.ts'
import {
  boolean,
  bytes,
  checked,
  choice,
  constant,
  list,
  type ValueOf,
  varint,
  within
} from '../encoding/layout.ts'
import { mark, optional, orUndefined, struct } from '../encoding/struct.ts'
import { type UnionOf, variant } from '../encoding/union.ts'
import { HEX_ID } from '../ids.ts'
import { KEY_BYTES_MAX, LOG_NUMBER_MAX } from '../limits.ts'
import { RECORD } from './records.ts'

// All replicas and versions must agree on the following limits.
export const BACKUP_LEASE_MS = 5 * 60_000
export const SNAPSHOT_LEASE_MS = 30_000
/** The maximum number of rows or records in one command. */
export const BACKUP_BATCH_MAX = 1_024
/** The highest revision that a restore may set. It leaves half of the range for later writes. */
export const RESTORED_COUNTER_MAX = LOG_NUMBER_MAX / 2

/**
 * Identifies a backup in all partitions. It includes the key prefix, so that permissions can be
 * checked.
 */
export type BackupRef = ValueOf<typeof BACKUP_REF>
export const BACKUP_REF = struct({
  /** 32 random hex digits. */
  id: HEX_ID,
  prefix: bytes(KEY_BYTES_MAX)
})

/** The variants of a backup that cluster version 4 adds. */
export type BackupKind = ValueOf<typeof BACKUP_KIND>
export const BACKUP_KIND = struct({
  /** It serves `kv.snapshot`: it has a short lease and its own limit, and includes leased keys. */
  isSnapshot: optional(mark),
  /**
   * It shows the moment of this stamp, and needs no `confirm`. The partition must be closed up to
   * the stamp, and have all later changes in its history.
   */
  stamp: orUndefined(optional(varint))
})

const STEPS = ['begin', 'confirm', 'renew', 'release', 'hold', 'release-held'] as const

/**
 * One step of a backup in a partition. `begin` takes a snapshot, which stays readable under a
 * lease. `confirm` succeeds only if the partition has not changed since `begin`. `renew` extends
 * the lease, and `release` ends it. The result is `done` on success. Otherwise it is `absent`, or
 * `refused` if there are too many backups.
 *
 * `hold` begins a backup without a lease in a sealed partition. It ends only with the seal, or by a
 * `hold` or `release-held` with a higher id.
 */
export type BackupStep = ValueOf<typeof PLAIN_STEP> & BackupKind
const PLAIN_STEP = struct(
  { type: constant('backup'), step: choice(STEPS, 'unknown step of a backup') },
  BACKUP_REF,
  /** With `begin`: the longest time for which the leader defers other commands. */
  { pauseMs: varint }
)
const STEP_WITH_KIND = checked(
  struct(PLAIN_STEP, BACKUP_KIND),
  (step) => isPlainBackup(step) && 'a plain backup has the wrong tag'
)
const PLAIN_TAG = 56
const KIND_TAG = 62
const stepWith = (tag: number) => (tag === PLAIN_TAG ? PLAIN_STEP : STEP_WITH_KIND)

const STEP: Codec<BackupStep> = {
  tags: [PLAIN_TAG, KIND_TAG],
  tagOf: (step) => (isPlainBackup(step) ? PLAIN_TAG : KIND_TAG),
  size: (step) => STEP_WITH_KIND.size(step),
  write: (writer, step, tag) => stepWith(tag).write(writer, step),
  read: (reader, tag) => stepWith(tag).read(reader)
}

export type BackupOperation = UnionOf<typeof BACKUP_CODECS>
export const BACKUP_CODECS = {
  backup: STEP,
  /** Proposed by the leader to reverse the next blocks of the history in a backup with a stamp. */
  'rewind-backup': variant(63, {
    /** The group's revision counter at the backup's `begin`. */
    position: varint
  }),
  /**
   * Proposed by the leader to delete the temporary rows of a backup or restore whose lease has
   * ended.
   */
  'purge-backup': variant(57, {
    /**
     * The group's revision counter at the moment that the backup captured, or 0 if there is no
     * backup.
     */
    position: varint,
    isLast: boolean,
    /** The keys of the rows whose saved copies are to be deleted. */
    rows: list(BACKUP_BATCH_MAX, bytes())
  }),
  /**
   * Raises the group's revision counter to at least `counter`, and ends the locks and watches on
   * keys with `prefix`.
   */
  'begin-restore': variant(58, {
    /** The id of a cluster. */
    source: HEX_ID,
    prefix: bytes(KEY_BYTES_MAX),
    counter: within(
      varint,
      [0, RESTORED_COUNTER_MAX],
      (counter) => `the revision is ${counter}; the maximum is ${RESTORED_COUNTER_MAX}`
    )
  }),
  /**
   * Applies the records in order, and stops before the first one whose key a transaction holds. The
   * `counted` result is the number of records applied.
   */
  restore: variant(59, {
    /**
     * Whether the previous command ended with a page of a Redis value. If the lease on the pages
     * restored so far has since ended, the result is `absent`.
     */
    followsPage: boolean,
    records: list(BACKUP_BATCH_MAX, RECORD)
  })
}

export type PurgeBackup = Extract<BackupOperation, { type: 'purge-backup' }>
export type BeginRestore = Extract<BackupOperation, { type: 'begin-restore' }>
export type Restore = Extract<BackupOperation, { type: 'restore' }>
export type RewindBackup = Extract<BackupOperation, { type: 'rewind-backup' }>

export const leaseMsOf = ({ isSnapshot }: BackupKind): number =>
  isSnapshot ? SNAPSHOT_LEASE_MS : BACKUP_LEASE_MS

export const isPlainBackup = ({ isSnapshot, stamp }: BackupKind): boolean =>
  !isSnapshot && stamp === undefined

export const isHoldStep = ({ step }: BackupStep): boolean =>
  step === 'hold' || step === 'release-held'
