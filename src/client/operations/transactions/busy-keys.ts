import { compareBytes } from '../../../base/protocol/bytes.ts'
import { logOf, placementOf } from '../../../base/protocol/cluster/log-placement.ts'
import { ANCHORED_CLAIMS_SINCE } from '../../../base/protocol/commands/idempotency.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { DataOperation } from '../../../base/protocol/keys/operation.ts'
import { groupOf } from '../../routing/calls/transaction-plan.ts'
import type { CallContext } from '../call-context.ts'
import type { KeyTable } from '../order/key-table.ts'
import { nameOfKey } from './transaction-steps.ts'

// Estimates which key of a transaction is written most often. That key's partition should be the
// anchor, which takes no intent for others to meet.

/** A conflict says as much about a key as this many writes. */
const CONFLICT_WEIGHT = 8
const NEAR_SHARE = 2 / 3

/** An abort names no key, but only a busy key is in many aborted transactions. */
export function countConflict(keys: KeyTable, name: string): void {
  keys.remember(name).score += CONFLICT_WEIGHT
}

/** Counts the writes of counters and of known keys, because those in rounds have no conflicts. */
export function countWrites(keys: KeyTable, writes: readonly DataOperation[]): void {
  for (const { type, key } of writes)
    if (type === 'increment' || scoreOf(keys, key) > 0) keys.remember(nameOfKey(key)).score++
}

/**
 * Of the keys whose score is near the highest: the lowest incremented one, or else the lowest. Two
 * transactions that are each anchored at the other's intent would abort each other.
 */
export function busiestKeyOf(
  keys: KeyTable,
  writes: readonly DataOperation[]
): Uint8Array | undefined {
  const scores = writes.map(({ type, key }) => scoreOf(keys, key) + Number(type === 'increment'))
  const least = NEAR_SHARE * scores.reduce((a, b) => Math.max(a, b), 0)
  const near = writes.filter((_, i) => (scores[i] as number) > least)
  const counters = near.filter(({ type }) => type === 'increment')
  let busiest: Uint8Array | undefined
  for (const { key } of counters.length > 0 ? counters : near)
    if (busiest === undefined || compareBytes(key, busiest) < 0) busiest = key
  return busiest
}

/**
 * The anchor that a transaction's claim should name, if it has a busy key outside the log of its
 * idempotency key. Any partition of the busy key's log will do, so they share the stored results.
 */
export function anchorToClaim(
  { keys, map }: CallContext,
  idempotencyKey: Uint8Array,
  writes: readonly DataOperation[]
): GroupId | undefined {
  if (map === undefined || map.clusterVersion < ANCHORED_CLAIMS_SINCE) return undefined
  const busyKey = busiestKeyOf(keys, writes)
  if (busyKey === undefined || scoreOf(keys, busyKey) < CONFLICT_WEIGHT) return undefined
  const { partitions } = map.settings
  const busy = placementOf(map, groupOf(busyKey, partitions))
  const groups = map.placements.flatMap((it) => (busy && logOf(it) === logOf(busy) ? it.group : []))
  const own = groupOf(idempotencyKey, partitions)
  return groups.includes(own) ? undefined : groups[own % groups.length]
}

const scoreOf = (keys: KeyTable, key: Uint8Array): number => keys.find(nameOfKey(key))?.score ?? 0
