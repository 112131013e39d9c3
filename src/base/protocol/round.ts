import { type DataOperation, valueBytesOf } from './key-operation.ts'
import type { Vote } from './result.ts'
import type { Member, Work } from './transaction.ts'

// A round commits several transactions, its members, as one transaction of two-phase commit
// (docs/contributing/internals.md).

export const ROUNDS_SINCE = 7
/** The highest `weightOf` for all members of a round together, and for one of them. */
export const ROUND_WEIGHT_MAX = 1024 * 1024
const MEMBER_WEIGHT_MAX = ROUND_WEIGHT_MAX / 4
/** This keeps a round within the number of keys that one transaction may have. */
const KEY_WEIGHT = 1024

/** The bytes of the work, and more for each key. It is infinite if the work cannot be a member. */
export function weightOf({ checks, writes }: Work): number {
  let weight = 0
  for (const check of checks) {
    if (check.type === 'range' || (check.type === 'lock' && (check.isInternal || check.leasedKey)))
      return Infinity
    weight += KEY_WEIGHT + check.key.length + (check.type === 'value' ? check.value.length : 0)
  }
  for (const write of writes)
    weight += hasUnknownSize(write) ? Infinity : KEY_WEIGHT + write.key.length + valueBytesOf(write)
  return weight
}

export const fitsRound = (weight: number): boolean => weight <= MEMBER_WEIGHT_MAX

const hasUnknownSize = (write: DataOperation): boolean =>
  write.type === 'touch' || (write.type === 'put' && write.paged !== undefined)

/** Divides the votes for a round among the members of its anchor, whose vote is the first. */
export function votesOfMembers(members: readonly Member[], votes: readonly Vote[]): Vote[][] {
  const rest = new Map(votes.map((vote) => [vote.group, { vote, at: 0 }]))
  const take = ({ group, writes }: Member['others'][number]): Vote => {
    const cursor = rest.get(group)
    if (cursor === undefined) return { group, applied: 0, results: [] }
    cursor.at += writes
    return { ...cursor.vote, results: cursor.vote.results.slice(cursor.at - writes, cursor.at) }
  }
  const anchor = votes[0]?.group ?? 0
  return members.map(({ writes, others }) =>
    [{ group: anchor, writes: writes.length }, ...others].map(take)
  )
}
