import { probe } from '../../../base/platform/code-probe.ts'
import {
  DIGEST_BYTES,
  type IdempotentTransaction
} from '../../../base/protocol/commands/idempotency.ts'
import type { Result, Vote } from '../../../base/protocol/commands/result.ts'
import { roundOf } from '../../../base/protocol/commit/round.ts'
import type { TransactionId } from '../../../base/protocol/commit/transaction.ts'
import {
  bytes,
  choice,
  copied,
  list,
  raw,
  type ValueOf,
  varint
} from '../../../base/protocol/encoding/layout.ts'
import { stateSlab } from '../../../base/protocol/encoding/slab.ts'
import { struct, trailing } from '../../../base/protocol/encoding/struct.ts'
import { versioned } from '../../../base/protocol/encoding/union.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import {
  IDEMPOTENCY_KEY_BYTES_MAX,
  ROUND_MEMBERS_MAX,
  TRANSACTION_GROUPS_MAX
} from '../../../base/protocol/limits.ts'
import type { MultisetHash } from '../rows/multiset-hash.ts'
import { keyText, readTransactionKey, TRANSACTION_ROW, transactionKey } from '../rows/row-keys.ts'
import { addRows, type Row, StoredRows, type Table } from '../rows/rows.ts'
import type { IdempotencyId, IdempotencyKeys } from '../sessions/idempotency-keys.ts'
import { TransactionMap } from './transaction-map.ts'

const STATES = ['pending', 'committed', 'aborted'] as const

/**
 * The commit point of a multi-group transaction, stored at its anchor. The state changes only once,
 * from pending to committed or aborted. A committed record is deleted only after every participant
 * has resolved its part, so a part without a record can be aborted (presumed abort).
 */
export interface TransactionRecord {
  readonly id: TransactionId
  /** The term in which the record was created. Only the leader of that term may commit. */
  readonly term: number
  /** The participants other than the anchor, ascending. */
  readonly others: readonly GroupId[]
  /** The group time at creation. */
  readonly time: number
  readonly state: (typeof STATES)[number]
  /** The stamp of the entry that committed the transaction. All its changes get it. */
  readonly stamp?: Stamp
  readonly idempotent?: IdempotencyId
  /** Only for a round, which has no `others`. A chain that is not listed counts as aborted. */
  readonly chains?: readonly RecordedChain[] | undefined
}

/** A committed chain, with the partitions that have prepared it, and their indexes at that time. */
export type RecordedChain = ValueOf<typeof CHAINS>[number]
const CHAINS = list(
  ROUND_MEMBERS_MAX,
  struct({
    seq: varint,
    votes: list(TRANSACTION_GROUPS_MAX, struct({ group: varint, applied: varint }))
  })
)

/** The ids under which the participants know the transactions of a record. */
export const idsOf = ({ id, chains }: TransactionRecord): readonly TransactionId[] =>
  chains?.map(({ seq }) => ({ session: id.session, seq })) ?? [id]

const VERSION = 1
const IDEMPOTENT_VERSION = 2
/** This bit of the version byte needs cluster version 4. */
const HAS_STAMP = 0x80

const HEAD = {
  term: varint,
  time: varint,
  state: choice(STATES, 'the transaction record has an invalid state'),
  others: list(TRANSACTION_GROUPS_MAX, varint)
}
const IDEMPOTENCY_KEY = copied(bytes(IDEMPOTENCY_KEY_BYTES_MAX))
const IDEMPOTENT = {
  idempotent: struct({ key: IDEMPOTENCY_KEY, digest: copied(raw(DIGEST_BYTES)) })
}
const ROUND = { chains: trailing(CHAINS) }

/** The id of the transaction is in the row key. */
const RECORD = versioned<Omit<TransactionRecord, 'id'>>(
  {
    [VERSION]: struct(HEAD, ROUND),
    [VERSION | HAS_STAMP]: struct(HEAD, { stamp: varint }, ROUND),
    [IDEMPOTENT_VERSION]: struct(HEAD, IDEMPOTENT, ROUND),
    [IDEMPOTENT_VERSION | HAS_STAMP]: struct(HEAD, IDEMPOTENT, { stamp: varint }, ROUND)
  },
  ({ idempotent, stamp }) => (idempotent ? IDEMPOTENT_VERSION : VERSION) | (stamp ? HAS_STAMP : 0),
  () => 'unknown version of a transaction record'
)

export class TransactionRecords {
  readonly #records = new TransactionMap<TransactionRecord>(({ id }) => id)
  readonly #rows = new StoredRows<TransactionRecord>((record) => [rowOf(record)])

  constructor(rows: readonly Row[]) {
    for (const [key, value] of rows) {
      const record = decodeTransactionRecord(key, value)
      this.#records.set(record)
      this.#rows.markStored(record)
    }
  }

  /** Separates the rows of records from those of prepared parts. Throws Malformed. */
  static split(rows: readonly Row[]): { records: readonly Row[]; others: readonly Row[] } {
    const isRecord = ([key]: Row): boolean =>
      readTransactionKey(key).kind === TRANSACTION_ROW.record
    return { records: rows.filter(isRecord), others: rows.filter((row) => !isRecord(row)) }
  }

  get count(): number {
    return this.#records.size
  }

  all(): Iterable<TransactionRecord> {
    return this.#records.values()
  }

  /** The record of a transaction or a round, or of the round that has committed a chain. */
  get(id: TransactionId): TransactionRecord | undefined {
    const own = this.#records.get(id)
    if (own !== undefined) return own
    const round = this.#records.get(roundOf(id))
    return round?.chains?.some(({ seq }) => seq === id.seq) ? round : undefined
  }

  set(record: TransactionRecord): void {
    this.#records.set(record)
  }

  remove({ id }: TransactionRecord): void {
    this.#records.delete(id)
  }

  flush(table: Table): void {
    this.#rows.flush(table, this.#records.values())
  }

  addTo(hash: MultisetHash): void {
    for (const record of this.#records.values()) addRows(hash, [rowOf(record)])
  }
}

/**
 * Tracks the pending transactions that have an idempotency key, at their anchor. The result is
 * stored in IdempotencyKeys by the same log entry that commits.
 *
 * Invariant: each key has at most one pending record.
 */
export class IdempotentTransactions {
  readonly #idempotencyKeys: IdempotencyKeys
  /**
   * The pending transaction of each idempotency key, indexed by `keyText`. Rebuilt from the
   * transaction records at startup.
   */
  readonly #pending = new Map<string, TransactionId>()

  constructor(idempotencyKeys: IdempotencyKeys, records: Iterable<TransactionRecord>) {
    this.#idempotencyKeys = idempotencyKeys
    for (const { id, state, idempotent } of records) {
      if (state === 'pending' && idempotent !== undefined)
        this.#pending.set(keyText(idempotent.key), id)
    }
  }

  /**
   * Returns undefined if the transaction may run. Otherwise returns either the result for the
   * client, or the id of an earlier attempt that is still pending.
   */
  claim(idempotent: IdempotentTransaction, time: number): Result | TransactionId | undefined {
    const claimResult = this.#idempotencyKeys.claimForTransaction(idempotent, time)
    if (claimResult !== undefined) return claimResult
    const other = this.#pending.get(keyText(idempotent.idempotency.key))
    if (other !== undefined) probe('state: a transaction is retried while it is pending')
    return other
  }

  /** Marks the transaction as pending. Requires a successful `claim` in the same log entry. */
  begin(id: TransactionId, idempotent: IdempotentTransaction): IdempotencyId {
    const { key, digest } = idempotent.idempotency
    this.#pending.set(keyText(key), id)
    this.#idempotencyKeys.begin(idempotent)
    return { key: key.slice(), digest: digest.slice() }
  }

  commit({ id, idempotent }: TransactionRecord, votes: readonly Vote[]): void {
    if (idempotent === undefined) return
    this.#pending.delete(keyText(idempotent.key))
    this.#idempotencyKeys.commit(idempotent, { ...id, votes })
  }

  abort({ idempotent }: TransactionRecord): void {
    if (idempotent === undefined) return
    this.#pending.delete(keyText(idempotent.key))
    this.#idempotencyKeys.abort(idempotent)
  }

  /** Stores a one-phase commit's result. Requires a successful `claim` in the same log entry. */
  commitOnePhase(
    id: TransactionId,
    idempotent: IdempotentTransaction,
    votes: readonly Vote[]
  ): void {
    this.#idempotencyKeys.begin(idempotent)
    this.#idempotencyKeys.commit(idempotent.idempotency, { ...id, votes })
  }
}

function rowOf(record: TransactionRecord): Row {
  return [transactionKey(TRANSACTION_ROW.record, record.id), stateSlab.copy(RECORD.encode(record))]
}

export function decodeTransactionRecord(key: Uint8Array, value: Uint8Array): TransactionRecord {
  const { session, seq } = readTransactionKey(key)
  return { id: { session, seq }, ...RECORD.decode(value) }
}
