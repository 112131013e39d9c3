import { type DataOperation, valueBytesOf } from '../keys/operation.ts'
import { ROUND_MEMBERS_MAX } from '../limits.ts'
import { rangeCheckSize } from './range-check.ts'
import { isDigestRange, type TransactionId, type Work } from './transaction.ts'

// A round commits many transactions, its members, with one command in each log. Members that depend
// on each other form a chain, which commits as a whole (docs/contributing/internals.md).

/** The highest `weightOf` for all members of a round together, and for one that shares it. */
export const ROUND_WEIGHT_MAX = 1024 * 1024
const MEMBER_WEIGHT_MAX = ROUND_WEIGHT_MAX / 4
/** This keeps a round within the number of keys that one transaction may have. */
const KEY_WEIGHT = 1024

/**
 * A round has this many sequence numbers of its session. The first is its id, and that of its
 * DECIDE. Its chains have the following ones, and its PREPAREs the last.
 */
export const ROUND_SEQS = 2 * ROUND_MEMBERS_MAX

export const roundOf = ({ session, seq }: TransactionId): TransactionId => ({
  session,
  seq: seq - (seq % ROUND_SEQS)
})

/** The bytes of the work, and more for each key. It is infinite if it needs a round of its own. */
export function weightOf({ checks, writes, priority }: Work): number {
  let weight = priority === undefined ? 0 : Infinity
  for (const check of checks) {
    if (isDigestRange(check) || (check.type === 'lock' && check.leasedKey)) return Infinity
    weight += KEY_WEIGHT + (check.type === 'range' ? rangeCheckSize(check) : check.key.length)
    if (check.type === 'value') weight += check.value.length
  }
  for (const write of writes)
    weight += hasUnknownSize(write) ? Infinity : KEY_WEIGHT + write.key.length + valueBytesOf(write)
  return weight
}

export const fitsRound = (weight: number): boolean => weight <= MEMBER_WEIGHT_MAX

const hasUnknownSize = (write: DataOperation): boolean =>
  write.type === 'touch' || (write.type === 'put' && write.paged !== undefined)
