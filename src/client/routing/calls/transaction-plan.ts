import type { AbortReason, KeyResult, Vote } from '../../../base/protocol/commands/result.ts'
import {
  isStampedRange,
  type Work,
  type WorkCheck
} from '../../../base/protocol/commit/transaction.ts'
import { type GroupId, groupOfPartition } from '../../../base/protocol/ids.ts'
import type { DataOperation } from '../../../base/protocol/keys/operation.ts'
import {
  type RefusedIncrement,
  refusedIncrement
} from '../../../base/protocol/keys/out-of-bounds.ts'
import { groupsIn, hasPartition } from '../../../base/protocol/keys/partition-set.ts'
import { partitionOf } from '../../../base/protocol/keys/partitioning.ts'

/** The checks and writes of a transaction in one group. */
interface PlannedPart extends Work {
  readonly group: GroupId
  /** The index of each write within the whole transaction. */
  readonly writeIndexes: readonly number[]
}

/**
 * A transaction split by group: first the anchor, which coordinates it, then the others in
 * ascending order.
 */
export type Plan = readonly PlannedPart[]

interface PartBuilder {
  readonly checks: WorkCheck[]
  readonly writes: DataOperation[]
  readonly writeIndexes: number[]
}

/**
 * Splits checks and writes by group. The coordinating group is `at`, or that of this key, even if its
 * part is empty. Without `at` it is the lowest group, and there must be at least one check
 * or write.
 */
export function planOf(
  { checks, writes }: Work,
  partitions: number,
  at?: GroupId | Uint8Array
): Plan {
  const byGroup = new Map<GroupId, PartBuilder>()
  const partOf = (group: GroupId): PartBuilder => {
    const existing = byGroup.get(group)
    if (existing !== undefined) return existing
    const part = { checks: [], writes: [], writeIndexes: [] }
    byGroup.set(group, part)
    return part
  }
  for (const check of checks) {
    if (check.type !== 'range') partOf(groupOf(check.key, partitions)).checks.push(check)
    else if (!isStampedRange(check)) partOf(check.group).checks.push(check)
  }
  for (const [index, write] of writes.entries()) {
    const part = partOf(groupOf(write.key, partitions))
    part.writes.push(write)
    part.writeIndexes.push(index)
  }
  const anchor = typeof at === 'object' ? groupOf(at, partitions) : at
  if (anchor !== undefined) partOf(anchor)
  // A stamped range may be in any of its partitions, so it takes one that has a part anyway.
  for (const check of checks.filter(isStampedRange)) {
    const used = [...byGroup.keys()].find((group) => hasPartition(check.partitions, group))
    partOf(used ?? (groupsIn(check.partitions)[0] as GroupId)).checks.push(check)
  }
  return [...byGroup]
    .sort(([a], [b]) => Number(b === anchor) - Number(a === anchor) || a - b)
    .map(([group, part]) => ({ group, ...part }))
}

export function groupOf(key: Uint8Array, partitions: number): GroupId {
  return groupOfPartition(partitionOf(key, partitions))
}

/** The write results in transaction order; undefined if the votes do not match the plan. */
export function resultsOf(plan: Plan, votes: readonly Vote[]): readonly KeyResult[] | undefined {
  const results: KeyResult[] = []
  let next = 0
  for (const { group, writeIndexes } of plan) {
    // A part without writes may have no vote.
    const own = votes[next]?.group === group ? (votes[next++] as Vote).results : []
    if (own.length !== writeIndexes.length) return undefined
    for (const [j, index] of writeIndexes.entries()) results[index] = own[j] as KeyResult
  }
  return next === votes.length ? results : undefined
}

/** Throws Malformed if the reason names an increment that the plan does not have. */
export function causeOf(
  plan: Plan,
  why: AbortReason
): Extract<AbortReason, string> | RefusedIncrement {
  if (typeof why === 'string') return why
  const { group, index, ...result } = why
  return refusedIncrement(plan.find((part) => part.group === group)?.writes[index], result)
}
