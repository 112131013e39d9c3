import { sectionOfKey } from '../../../base/protocol/redis/databases.ts'
import { PARTITION_COUNTS, type PartitionCounts } from '../../../client/redis/key-counts.ts'
import type { ReadView } from '../../../core/replication/partition/read-view.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { ok, type Responder } from '../../../core/replication/replies.ts'
import { runUnlessDamaged } from '../../../core/state/rows/damage.ts'
import { EXPIRY_SPAN, expiryKey, readExpiryKey } from '../../../core/state/rows/row-keys.ts'
import type { StateMachine } from '../../../core/state/state-machine.ts'
import type { RangePage } from '../../../core/storage/cache/range-read.ts'

/** As in Redis, further expired keys count until they are swept. */
const EXPIRED_KEYS_MAX = 256

/** Answers a `count` query, with all writes that were acknowledged before it. */
export function answerCount(replica: Replica, responder: Responder): void {
  replica.leaderReads.confirmResolved(responder, (view) => {
    const now = view.clockTime
    const respond = (due: RangePage['entries']): void =>
      replica.leaderReads.resume(responder, (current) =>
        responder.respond(
          ok(0, PARTITION_COUNTS.encode(countsOf(replica.state, current, now, due)))
        )
      )
    const counts = [...(replica.state.databases.counts?.values() ?? [])]
    if (counts.every(({ expiring }) => expiring === 0)) return respond([])
    const range = { gte: EXPIRY_SPAN.gte, lt: expiryKey(now + 1, new Uint8Array(0)) }
    view.range({ range, limit: EXPIRED_KEYS_MAX, isOnlyPage: true }, (page) => {
      if (page === undefined) responder.respond(replica.notLeader())
      else runUnlessDamaged(() => respond(page.entries.slice(0, EXPIRED_KEYS_MAX)))
    })
  })
}

function countsOf(
  state: StateMachine,
  view: ReadView,
  now: number,
  due: RangePage['entries']
): PartitionCounts {
  const { databases } = state
  const expiredKeys = databases.expiredCount
  const stored = state.keyCount === 0 ? [] : databases.counts
  if (stored === undefined) return { sections: undefined, expiredKeys }
  const counts = new Map(Array.from(stored, ([section, count]) => [section, { ...count }]))
  for (const [row] of due) {
    const { key, expiresAt } = readExpiryKey(row)
    const count = counts.get(sectionOfKey(key) ?? -1)
    // The key may have been changed, swept or flushed since its row was read.
    if (count === undefined || view.peekHead(key, 0)?.expiresAt !== expiresAt) continue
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
