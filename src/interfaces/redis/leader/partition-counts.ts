import type { GroupId } from '../../../base/protocol/ids.ts'
import { sectionOfKey } from '../../../base/protocol/redis/databases.ts'
import type { PartitionCounts } from '../../../client/redis/key-counts.ts'
import { encodeCounts } from '../../../client/redis/key-counts.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import type { Responder } from '../../../core/replication/replies.ts'
import { ok } from '../../../core/replication/replies.ts'
import { runUnlessDamaged } from '../../../core/state/damage.ts'
import { EXPIRY_SPAN, expiryKey, readExpiryKey } from '../../../core/state/row-keys.ts'
import type { StateMachine } from '../../../core/state/state-machine.ts'
import type { RangeOptions, RangePage } from '../../../core/storage/cache/range-read.ts'

export interface CountDeps {
  /** Does not call `done` if the node stops. */
  readRange(group: GroupId, options: RangeOptions, done: (page: RangePage) => void): void
}

/** As in Redis, further expired keys count until they are swept. */
const EXPIRED_KEYS_MAX = 256

/** Answers a `count` query, with all writes that were acknowledged before it. */
export function answerCount(deps: CountDeps, replica: Replica, responder: Responder): void {
  const respond = (now: number, due: RangePage['entries']): void => {
    if (!replica.isReadable) responder.respond(replica.notLeader())
    else responder.respond(ok(0, encodeCounts(countsOf(replica.state, now, due))))
  }
  const count = (): void => {
    const now = replica.expiryPause.since ?? replica.clock.peek()
    const counts = [...(replica.state.databases.counts?.values() ?? [])]
    const range = { gte: EXPIRY_SPAN.gte, lt: expiryKey(now + 1, new Uint8Array(0)) }
    if (!replica.isReadable || counts.every(({ expiring }) => expiring === 0)) respond(now, [])
    else
      deps.readRange(replica.group, { range, limit: EXPIRED_KEYS_MAX }, ({ entries }) =>
        runUnlessDamaged(() => respond(now, entries.slice(0, EXPIRED_KEYS_MAX)))
      )
  }
  replica.leaderReads.confirm(responder, () =>
    replica.intentWaits.afterCommitted(responder, count, () =>
      answerCount(deps, replica, responder)
    )
  )
}

function countsOf(state: StateMachine, now: number, due: RangePage['entries']): PartitionCounts {
  const { databases, transactions } = state
  const expiredKeys = databases.expiredCount
  const stored = state.keyCount === 0 ? [] : databases.counts
  if (stored === undefined) return { sections: undefined, expiredKeys }
  const counts = new Map(Array.from(stored, ([section, count]) => [section, { ...count }]))
  for (const [row] of due) {
    const { key, expiresAt } = readExpiryKey(row)
    const count = counts.get(sectionOfKey(key) ?? -1)
    // The key may have been changed, swept or flushed since its row was read.
    if (count === undefined || transactions.read(key, 0)?.expiresAt !== expiresAt) continue
    count.keys--
    count.expiring--
    count.expirySum -= BigInt(expiresAt)
  }
  const sections = Array.from(counts, ([section, { keys, expiring, expirySum }]) => {
    const ttlSumMs = Math.max(0, Number(expirySum - BigInt(expiring) * BigInt(now)))
    return [section, { keys, expiring, ttlSumMs }] as const
  })
  return { sections: new Map(sections), expiredKeys }
}
