import type { PageEntry } from '../../../base/platform/state-store.ts'
import { Malformed, NO_BYTES } from '../../../base/protocol/bytes.ts'
import { decodeClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { TransactionId } from '../../../base/protocol/commit/transaction.ts'
import type { SessionId } from '../../../base/protocol/ids.ts'
import { decodeRecord } from '../../../base/protocol/keys/record.ts'
import { checkBackupRow, hashOfBackupRow } from '../backup/rows.ts'
import { checkChunkRow } from '../commands/chunked-write.ts'
import { checkHistoryRow, hashOfBlock } from '../history/rows.ts'
import { checkExpiryRow } from '../keys/expiry-index.ts'
import { checkLeaseRow } from '../keys/lease-index.ts'
import { decodeLock } from '../locks/locks.ts'
import { checkPageRow } from '../redis/pages.ts'
import { hashItem, MultisetHash } from '../rows/multiset-hash.ts'
import { hasValidHash, recordHash } from '../rows/record-hash.ts'
import {
  BACKUP_PREFIX,
  CHUNK_PREFIX,
  CLUSTER_MAP_KEY,
  DATA_PREFIX,
  EXPIRY_PREFIX,
  HISTORY_PREFIX,
  IDEMPOTENCY_PREFIX,
  IDEMPOTENCY_QUEUE_KEY,
  idempotencyRowKey,
  LEASE_PREFIX,
  LOCK_PREFIX,
  META_KEY,
  numberInKey,
  PAGE_PREFIX,
  SESSION_PREFIX,
  TRANSACTION_PREFIX,
  UNREFERENCED_PREFIX
} from '../rows/row-keys.ts'
import type { Row } from '../rows/rows.ts'
import {
  decodeBounds,
  IDEMPOTENCY_RECORD,
  NO_BOUNDS,
  QUEUE_SLOT
} from '../sessions/idempotency-keys.ts'
import { decodeSession } from '../sessions/sessions.ts'
import { loadParts } from '../two-phase-commit/intents.ts'
import {
  decodeTransactionRecord,
  TransactionRecords
} from '../two-phase-commit/transaction-records.ts'
import { decodeMeta, type Meta } from './meta.ts'

/**
 * Verifies that a set of rows is exactly the state of one flush. Call `add` once for each row, in
 * any order, then `finish`. Detects missing rows, flipped bits and unknown formats, so the state
 * machine can open any state that passes.
 */
export class IntegrityCheck {
  readonly #data = new MultisetHash()
  readonly #sessions = new MultisetHash()
  readonly #idempotencyKeys = new QueueCheck()
  readonly #transactions: Row[] = []
  readonly #sessionIds = new Set<SessionId>()
  #keyCount = 0
  #sessionCount = 0
  #meta: Meta | undefined
  #hasClusterMap = false

  /**
   * Whether a row held the cluster map. For the system group, the caller must check that one did.
   */
  get hasClusterMap(): boolean {
    return this.#hasClusterMap
  }

  /** Throws Malformed if the row is invalid. Does not retain its arguments. */
  add(key: Uint8Array, value: Uint8Array): void {
    switch (key[0]) {
      case DATA_PREFIX[0]:
        if (!hasValidHash(key, value)) throw new Malformed('a key record does not match its hash')
        decodeRecord(value)
        this.countKey(value)
        return
      case PAGE_PREFIX[0]:
      case UNREFERENCED_PREFIX[0]:
        checkPageRow(key, value)
        this.#data.add(recordHash(value))
        return
      case CHUNK_PREFIX[0]:
        checkChunkRow(key, value)
        this.#data.add(recordHash(value))
        return
      case BACKUP_PREFIX[0]:
        checkBackupRow(key, value)
        this.#data.add(hashOfBackupRow(key, value))
        return
      case HISTORY_PREFIX[0]:
        this.#data.add(checkHistoryRow(key, value))
        return
      default:
        this.#addUnsealed(key, value)
    }
  }

  /** Adds a key record by the hash that it claims, without verifying it. */
  countKey(record: Uint8Array): void {
    this.#data.add(recordHash(record))
    this.#keyCount++
  }

  /** Like `countKey`, for a page. */
  countPage(row: Uint8Array): void {
    this.#data.add(recordHash(row))
  }

  /** Like `countKey`, for a row that a backup has saved. */
  countSavedRow(key: Uint8Array, row: Uint8Array): void {
    this.#data.add(hashOfBackupRow(key, row))
  }

  /** Adds a block of the history without verifying it. */
  countBlock(key: Uint8Array): void {
    this.#data.add(hashOfBlock(key))
  }

  /** Adds the next page of a state, and returns the damage found. An empty page ends the state. */
  addPage(rows: readonly PageEntry[]): Malformed | undefined {
    try {
      for (const [key, value, verified] of rows) {
        if (verified === 'record') this.countKey(value)
        else this.add(key, value)
      }
      if (rows.length === 0) this.finish()
      return undefined
    } catch (error) {
      if (error instanceof Malformed) return error
      throw error
    }
  }

  /** Adds a row that does not contain its own hash. */
  #addUnsealed(key: Uint8Array, value: Uint8Array): void {
    switch (key[0]) {
      case SESSION_PREFIX[0]:
        this.#sessionIds.add(decodeSession(key, value).id)
        this.#sessions.add(hashItem(key, value, 0))
        this.#sessionCount++
        return
      case CLUSTER_MAP_KEY[0]:
        if (key.length > 1) throw new Malformed('unknown row type')
        decodeClusterMap(value)
        this.#hasClusterMap = true
        break
      case IDEMPOTENCY_PREFIX[0]:
      case IDEMPOTENCY_QUEUE_KEY[0]:
        this.#idempotencyKeys.add(key, value)
        break
      case TRANSACTION_PREFIX[0]:
        this.#transactions.push([key.slice(), value.slice()])
        break
      case LOCK_PREFIX[0]:
        decodeLock(key, value)
        break
      case LEASE_PREFIX[0]:
        checkLeaseRow(key, value)
        break
      case EXPIRY_PREFIX[0]:
        checkExpiryRow(key, value)
        break
      case META_KEY[0]:
        if (key.length > 1) throw new Malformed('unknown row type')
        this.#meta = decodeMeta(value)
        return
      default:
        throw new Malformed(`unknown row type ${key[0]}`)
    }
    this.#data.add(hashItem(key, value, 0))
  }

  /** Throws Malformed unless the rows are complete and consistent. */
  finish(): Meta {
    const meta = this.#meta
    if (meta === undefined) throw new Malformed('the meta record is missing')
    if (meta.keys !== this.#keyCount || meta.sessions !== this.#sessionCount) {
      throw new Malformed(
        `found ${this.#keyCount} keys and ${this.#sessionCount} sessions; expected ` +
          `${meta.keys} and ${meta.sessions}`
      )
    }
    if (!meta.dataHash.equals(this.#data) || !meta.sessionHash.equals(this.#sessions)) {
      throw new Malformed('the rows do not match the hash of the last flush')
    }
    this.#idempotencyKeys.finish()
    this.#checkTransactions()
    return meta
  }

  #checkTransactions(): void {
    const { records, others } = TransactionRecords.split(this.#transactions)
    // The parts of a round need no session.
    const ids: TransactionId[] = loadParts(others).flatMap(({ ref, members }) =>
      members ? [] : ref
    )
    for (const [key, value] of records) ids.push(decodeTransactionRecord(key, value).id)
    for (const { session } of ids) {
      if (!this.#sessionIds.has(session)) throw new Malformed('a transaction has no session')
    }
  }
}

/**
 * Checks the eviction queue of IdempotencyKeys: each key must appear exactly once, and the slot
 * numbers must have no gaps.
 */
export class QueueCheck {
  #bounds = NO_BOUNDS
  #slots = 0
  #lowest = Number.POSITIVE_INFINITY
  #highest = Number.NEGATIVE_INFINITY
  /**
   * Each queue slot adds its key to this hash, and each record removes its key. The hash ends at
   * zero if slots and records have the same keys.
   */
  readonly #keys = new MultisetHash()

  /** Each row must be added only once. Throws Malformed. */
  add(key: Uint8Array, value: Uint8Array): void {
    if (key[0] === IDEMPOTENCY_PREFIX[0]) {
      IDEMPOTENCY_RECORD.decode(value)
      this.#keys.remove(hashItem(key, NO_BYTES, 0))
    } else if (key.length === 1) this.#bounds = decodeBounds(value)
    else {
      const number = numberInKey(key)
      this.#keys.add(hashItem(idempotencyRowKey(QUEUE_SLOT.decode(value).key), NO_BYTES, 0))
      this.#slots++
      this.#lowest = Math.min(this.#lowest, number)
      this.#highest = Math.max(this.#highest, number)
    }
  }

  finish(): void {
    const { first, next } = this.#bounds
    const isInBounds = this.#slots === 0 || (this.#lowest === first && this.#highest === next - 1)
    if (this.#slots !== next - first || !isInBounds || !this.#keys.equals(new MultisetHash())) {
      throw new Malformed('the eviction queue does not match the stored idempotency keys')
    }
  }
}
