import type { AnchoredTransaction } from '../../../base/protocol/commit/transaction.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'

/**
 * `unknown` means that the group that decides the transaction has no record of it or did not reply.
 */
export type TransactionStatus = 'pending' | 'committed' | 'aborted' | 'unknown'

/** Determines the status of transactions that have intents on a local replica. */
export interface IntentResolver {
  /** How long a transaction may block requests before `push` is called to end it. */
  readonly pushAfterMs: number
  /** Reports the status as of some moment after this call. */
  queryStatus(ref: AnchoredTransaction, onStatus: (status: TransactionStatus) => void): void
  /** Aborts the transaction if it is undecided, and resolves its intents in `group`. */
  push(ref: AnchoredTransaction, group: GroupId): void
}
