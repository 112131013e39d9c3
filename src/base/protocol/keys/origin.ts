import type { TransactionId } from '../commit/transaction.ts'

/**
 * Tells apart the transactions that share a stamp, as those of one log entry do. All changes of a
 * transaction have the same origin, in every partition. It is a hash, so two transactions may
 * rarely look like one.
 */
export type Origin = number

/** The origin of a change that no transaction has made. Its position names its command. */
export const SINGLE_COMMAND: Origin = 0
/**
 * An undo numbers its transactions from here. The number reaches every partition unchanged, so the
 * history shows which changes have reverted others.
 */
export const REVERT_SEQ_MIN = 2 ** 48

const HASHES = 2 ** 27 - 1

/** All replicas and versions must agree on the result. */
export function originOf({ session, seq }: TransactionId): Origin {
  const hash = 1 + ((Number.parseInt(session.slice(-8), 16) + seq) % HASHES)
  return 2 * hash + (seq >= REVERT_SEQ_MIN ? 1 : 0)
}

export const isRevert = (origin: Origin | undefined): boolean => (origin ?? 0) % 2 === 1
