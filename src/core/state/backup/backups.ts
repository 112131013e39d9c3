import { assert } from '../../../base/platform/assert.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import {
  type BackupKind,
  type BackupRef,
  type BackupStep,
  isHoldStep,
  leaseMsOf,
  type PurgeBackup,
  type RewindBackup
} from '../../../base/protocol/backup/operation.ts'
import { BACKUP_REPLY } from '../../../base/protocol/backup/query.ts'
import { isSealedEpoch } from '../../../base/protocol/backup/seal.ts'
import { equalBytes, startsWith, utf8 } from '../../../base/protocol/bytes.ts'
import type { KeyResult } from '../../../base/protocol/commands/result.ts'
import type { TransactionId } from '../../../base/protocol/commit/transaction.ts'
import { timeOfMoment } from '../../../base/protocol/history/moment.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import { hash64 } from '../../../base/protocol/keys/partitioning.ts'
import { HASH_BYTES } from '../../../base/protocol/keys/record.ts'
import { spanOfPrefix } from '../../../base/protocol/reads/scan.ts'
import { SECTION_ROOTS } from '../../../base/protocol/redis/databases.ts'
import type { PartitionHistory } from '../history/partition-history.ts'
import { type CommandPosition, encodeRecord, type Keys } from '../keys/keys.ts'
import type { PartitionStamps } from '../log/stamps.ts'
import { FLUSHED_KEYS, FlushedKeys } from '../redis/databases.ts'
import { Pages } from '../redis/pages.ts'
import { StateDamaged } from '../rows/damage.ts'
import { MultisetHash } from '../rows/multiset-hash.ts'
import {
  DATA_PREFIX,
  dataKey,
  keyText,
  PAGE_PREFIX,
  transactionName,
  userKeyOf
} from '../rows/row-keys.ts'
import type { RecordPart, Table } from '../rows/rows.ts'
import { UNREAD_RECORDS } from '../rows/unread-record.ts'
import type { Intent } from '../two-phase-commit/intents.ts'
import { idsOf } from '../two-phase-commit/transaction-records.ts'
import type { Transactions } from '../two-phase-commit/transactions.ts'
import { canRewind, RewindStep } from './rewind.ts'
import {
  type BackupRows,
  CUT_ROW,
  decodeSavedRow,
  encodeSavedRow,
  FLUSHED_ROW,
  type OpenBackup,
  type SavedRow,
  savedKey
} from './rows.ts'

/** All replicas must use the same limits; see StateLimits. */
export interface BackupLimits {
  /** The maximum number of open backups. */
  readonly backupsMax: number
  /** The same for snapshots, which cannot keep a backup from beginning. */
  readonly snapshotsMax: number
}

export const BACKUP_LIMITS: BackupLimits = { backupsMax: 16, snapshotsMax: 16 }
/** Programs can end snapshots faster than their rows are purged. This limit includes those. */
const UNPURGED_MAX = 256
/** The `expiresAt` of a backup without a lease. */
const HELD = 2 ** 52

export type BackupTable = 'backups' | 'snapshots'

export const tableOf = ({ isSnapshot }: BackupKind): BackupTable =>
  isSnapshot ? 'snapshots' : 'backups'

interface CurrentEntry {
  /** The group time. It never decreases, so an expired backup lease stays expired. */
  time(): number
  copiedPart(): RecordPart
}

interface Parts {
  readonly keys: Keys
  readonly transactions: Transactions
  readonly history: PartitionHistory
  readonly stamps: PartitionStamps
}

const DONE: KeyResult = { type: 'done' }
const ABSENT: KeyResult = { type: 'absent' }
const TOO_MANY: KeyResult = { type: 'refused', reason: 'overloaded: too many backups' }

/**
 * The open backups and snapshots of one partition. Keys and pages are written through this table,
 * which saves each row before its first change after a backup begins (copy-on-write). Saved rows
 * are replicated state, so a backup survives restarts, elections and moves. One with a stamp also
 * saves the rows as they were before each change above that stamp, which it finds in the history.
 */
export class Backups implements Table {
  readonly #table: Table
  readonly #rows: BackupRows
  readonly #limits: BackupLimits
  readonly #entry: CurrentEntry
  /** The step that a leader has read before proposing it. Only `rewind` makes one outdated. */
  readonly #nextSteps = new WeakMap<OpenBackup, RewindStep>()

  constructor(table: Table, rows: BackupRows, entry: CurrentEntry, limits: BackupLimits) {
    this.#limits = limits
    this.#table = table
    this.#rows = rows
    this.#entry = entry
  }

  /** Includes the backups whose lease has ended and whose rows are not yet purged. */
  get all(): readonly OpenBackup[] {
    return this.#rows.registry.backups
  }

  /** Whether a write may have to save the whole previous row. */
  get savesRows(): boolean {
    return this.all.some((backup) => this.#isLeased(backup))
  }

  /** How many backups may save the row when it changes. */
  saversOf(rowKey: Uint8Array): number {
    return this.all.filter((backup) => this.#isLeased(backup) && covers(backup, rowKey)).length
  }

  get quarantine(): Table['quarantine'] {
    return this.#table.quarantine
  }

  onLost(rowKey: Uint8Array, placeholder: Uint8Array): void {
    this.#table.onLost?.(rowKey, placeholder)
  }

  get(rowKey: Uint8Array, part?: RecordPart): Uint8Array | undefined {
    return this.#table.get(rowKey, part)
  }

  set(rowKey: Uint8Array, value: Uint8Array | undefined): void {
    for (const backup of this.all) {
      if (this.#isLeased(backup) && covers(backup, rowKey)) this.#save(backup, rowKey, undefined)
    }
    this.#table.set(rowKey, value)
  }

  /** Returns undefined if the backup is unknown or its lease has ended. */
  find({ id, prefix }: BackupRef): OpenBackup | undefined {
    return this.all.find(
      (backup) => backup.id === id && equalBytes(backup.prefix, prefix) && this.#isLeased(backup)
    )
  }

  /** Returns the encoded `cut` reply, which describes the partition when the backup began. */
  cutOf({ position }: OpenBackup): Uint8Array | undefined {
    return this.#table.get(savedKey(position, CUT_ROW))?.subarray(HASH_BYTES)
  }

  flushedAtCut({ position }: OpenBackup): FlushedKeys {
    const row = this.#table.get(savedKey(position, FLUSHED_ROW))
    return row === undefined ? new FlushedKeys() : FLUSHED_KEYS.decode(row.subarray(HASH_BYTES))
  }

  hasSaved({ position }: OpenBackup, rowKey: Uint8Array): boolean {
    return this.#table.get(savedKey(position, rowKey), 'head') !== undefined
  }

  rowAtCut({ position }: OpenBackup, rowKey: Uint8Array): SavedRow {
    const saved = this.#table.get(savedKey(position, rowKey))
    return saved ? decodeSavedRow(saved) : { stored: this.#table.get(rowKey), intent: undefined }
  }

  run(operation: BackupStep, parts: Parts, context: CommandPosition): KeyResult {
    // Do not count this step as a change of the partition. It writes no data, so it must not make
    // the `confirm` of a concurrent backup fail.
    for (const backup of this.all) {
      if (backup.unchangedUpTo === context.number - 1) backup.unchangedUpTo = context.number
    }
    const result = this.#runStep(operation, parts, context)
    this.#rows.saveRegistry()
    return result
  }

  /** Reads all that the next `rewind` needs, and changes no row. Requires `canRewind`. */
  nextRewind(backup: OpenBackup, history: PartitionHistory): RewindStep {
    const step = new RewindStep(backup, history, {
      flushed: this.flushedAtCut(backup),
      covers: (rowKey) => covers(backup, rowKey),
      get: (rowKey) => this.rowAtCut(backup, rowKey).stored
    })
    this.#nextSteps.set(backup, step)
    return step
  }

  rewind({ position }: RewindBackup, history: PartitionHistory): void {
    const backup = this.all.find((one) => one.position === position)
    if (backup === undefined || !this.#isLeased(backup) || !canRewind(backup, history)) return
    const step = this.#nextSteps.get(backup) ?? this.#rewindOrEnd(backup, history)
    this.#nextSteps.delete(backup)
    if (step === undefined) return
    const replace = (rowKey: Uint8Array, content: Uint8Array): void =>
      this.#rows.replace(savedKey(position, rowKey), content)
    const part = this.#entry.copiedPart()
    for (const [rowKey, stored] of step.rows.values()) {
      const at = savedKey(position, rowKey)
      this.#rows.replace(at, encodeSavedRow(at, { stored, intent: undefined }, part))
    }
    replace(FLUSHED_ROW, FLUSHED_KEYS.encode(new FlushedKeys(step.floors)))
    const cut = BACKUP_REPLY.decode(this.cutOf(backup) as Uint8Array)
    assert(cut.type === 'cut', 'a backup has no cut')
    const settledUpTo = Math.min(cut.settledUpTo, step.lowestRevision - 1)
    const keys = backup.prefix.length === 0 ? cut.keys + step.addedKeys : 0
    replace(CUT_ROW, BACKUP_REPLY.encode({ ...cut, settledUpTo, keys }))
    backup.rewoundTo = step.rewoundTo
    this.#rows.saveRegistry()
  }

  /** The only voter ends a backup that needs a lost block. Any other replica waits for a peer. */
  #rewindOrEnd(backup: OpenBackup, history: PartitionHistory): RewindStep | undefined {
    try {
      return this.nextRewind(backup, history)
    } catch (error) {
      const row = error instanceof StateDamaged ? error.place.row : undefined
      if (row === undefined || this.quarantine?.mode !== 'alone' || !this.quarantine.covers(row))
        throw error
      backup.expiresAt = 0
      this.#rows.saveRegistry()
      return undefined
    }
  }

  purge({ position, rows, isLast }: PurgeBackup): void {
    const backup = this.all.find((one) => one.position === position)
    if (backup === undefined || this.#isLeased(backup)) return
    for (const row of rows) this.#rows.delete(savedKey(position, row))
    if (!isLast) return
    this.#rows.registry.backups = this.all.filter((one) => one !== backup)
    this.#rows.saveRegistry()
  }

  /** Call when the seal ends. */
  releaseHeld(): void {
    for (const backup of this.all) if (backup.expiresAt === HELD) backup.expiresAt = 0
    this.#rows.saveRegistry()
  }

  /** At most one backup is held, so it needs no room among the others. */
  #runHold(operation: BackupStep, parts: Parts, context: CommandPosition): KeyResult {
    const { id, step } = operation
    // Any reader could have begun an ordinary backup with this id.
    for (const one of this.all)
      if (one.expiresAt === HELD ? one.id < id : one.id === id) one.expiresAt = 0
    if (step !== 'hold') return DONE
    const held = this.all.find(({ expiresAt }) => expiresAt === HELD)
    if (held !== undefined) return held.id === id ? DONE : ABSENT
    if (!isSealedEpoch(this.#rows.registry.seal.epoch)) return ABSENT
    return this.#begin(operation, parts, context)
  }

  #runStep(operation: BackupStep, parts: Parts, context: CommandPosition): KeyResult {
    if (isHoldStep(operation)) return this.#runHold(operation, parts, context)
    const { step } = operation
    const backup = this.find(operation)
    if (backup?.expiresAt === HELD) return step === 'renew' ? DONE : ABSENT
    if (backup === undefined) {
      return step === 'begin' ? this.#begin(operation, parts, context) : ABSENT
    }
    const hasChanged = step === 'confirm' && backup.unchangedUpTo !== context.number
    backup.expiresAt = hasChanged || step === 'release' ? 0 : context.time + leaseMsOf(backup)
    return hasChanged ? ABSENT : DONE
  }

  #begin(operation: BackupStep, parts: Parts, context: CommandPosition): KeyResult {
    const { id, prefix, isSnapshot, stamp, step } = operation
    if (step !== 'hold' && !this.#hasRoomFor(operation)) return TOO_MANY
    const rewoundTo = stamp === undefined ? 0 : beginRewind(stamp, parts)
    if (rewoundTo === undefined) return ABSENT
    const { number: position, time } = context
    const expiresAt = step === 'hold' ? HELD : time + leaseMsOf(operation)
    const lease = { position, unchangedUpTo: position, expiresAt }
    const backup = { id, prefix: prefix.slice(), isSnapshot, stamp, ...lease, rewoundTo }
    this.#rows.registry.backups = [...this.all, backup]
    // A stamp from a log whose clock is ahead must not expire the keys of this one.
    this.#saveCut(backup, parts, stamp === undefined ? time : Math.min(time, timeOfMoment(stamp)))
    return DONE
  }

  #hasRoomFor(kind: BackupKind): boolean {
    if (kind.isSnapshot && this.all.length >= UNPURGED_MAX) return false
    const table = tableOf(kind)
    const open = this.all.filter((one) => this.#isLeased(one) && tableOf(one) === table)
    return open.length < this.#limits[`${table}Max`]
  }

  #saveCut(backup: OpenBackup, parts: Parts, time: number): void {
    const { prefix, position } = backup
    // A partition is closed only below its prepared transactions, so they commit above the stamp.
    const mayIncludeIntents = backup.stamp === undefined
    let settledUpTo = position
    for (const { key, intent } of parts.transactions.heldIn(spanOfPrefix(prefix))) {
      if (intent === undefined) continue
      probe('state: a backup begins while a key has an intent')
      if (mayIncludeIntents) this.#saveIntent(backup, key, intent)
      if (intent.next !== undefined) settledUpTo = Math.min(settledUpTo, intent.next.revision - 1)
    }
    // Sort the list, because the order of the transaction records differs between replicas.
    const committed = (mayIncludeIntents ? [...parts.transactions.records()] : [])
      .filter(({ state }) => state === 'committed')
      .flatMap(idsOf)
      .map(tagOf)
      .sort((a, b) => (a < b ? -1 : 1))
    const keys = prefix.length === 0 ? parts.keys.count : 0
    const cut = BACKUP_REPLY.encode({ type: 'cut', position, settledUpTo, time, keys, committed })
    this.#rows.add(savedKey(position, CUT_ROW), cut)
    const { flushed } = parts.keys.databases
    if (!flushed.isEmpty)
      this.#rows.add(savedKey(position, FLUSHED_ROW), FLUSHED_KEYS.encode(flushed))
  }

  /**
   * Saves two versions of each row that the intent affects: the current one, and the one that a
   * commit would write.
   */
  #saveIntent(backup: OpenBackup, key: Uint8Array, { part, next }: Intent): void {
    const written = new Map<string, readonly [Uint8Array, Uint8Array | undefined]>()
    const draft: Table = {
      get: (at) => (written.has(keyText(at)) ? written.get(keyText(at))?.[1] : this.get(at)),
      set: (at, row) => written.set(keyText(at), [at, row])
    }
    const rowKey = dataKey(key)
    draft.set(rowKey, next && encodeRecord(rowKey, next))
    const pageSet = next?.attributes?.pageSet
    if (pageSet) new Pages(draft, new MultisetHash()).change(pageSet, next.pages ?? [])
    const transaction = tagOf(part.ref)
    for (const [at, row] of written.values()) this.#save(backup, at, { transaction, next: row })
  }

  #save({ position }: OpenBackup, rowKey: Uint8Array, intent: SavedRow['intent']): void {
    const at = savedKey(position, rowKey)
    if (this.#table.get(at, 'head') !== undefined) return
    const part = this.#entry.copiedPart()
    const stored = this.#table.get(rowKey, part)
    const content = encodeSavedRow(at, { stored, intent }, part)
    this.#rows.add(at, content, stored && UNREAD_RECORDS.get(stored))
  }

  #isLeased({ expiresAt }: OpenBackup): boolean {
    return this.#entry.time() < expiresAt
  }
}

/**
 * Returns the first `rewoundTo`, or undefined if the moment is incomplete. It reads no block,
 * because an entry that needs a lost one would stop its log.
 */
function beginRewind(stamp: Stamp, { history, stamps }: Parts): number | undefined {
  if (stamp < history.oldestStamp || stamp > stamps.closed) return undefined
  if (history.latestStamp <= stamp) return 0
  // Later changes are saved as they happen, and the change of a page cannot be reversed twice.
  history.seal()
  return history.endBlock
}

function covers(backup: OpenBackup, rowKey: Uint8Array): boolean {
  if (rowKey[0] === PAGE_PREFIX[0]) return coversPages(backup)
  return rowKey[0] === DATA_PREFIX[0] && startsWith(userKeyOf(rowKey), backup.prefix)
}

/**
 * Pages do not record which key owned them, so a backup includes them all. A snapshot does so only
 * if it may have Redis keys.
 */
export function coversPages({ prefix, isSnapshot }: OpenBackup): boolean {
  if (!isSnapshot) return true
  return SECTION_ROOTS.some((root) => startsWith(root, prefix) || startsWith(prefix, root))
}

/** Identifies a transaction without revealing the session of its client. */
function tagOf(id: TransactionId): string {
  return hash64(utf8(transactionName(id))).toString(36)
}
