import { partitionOfGroup } from '../../../base/protocol/ids.ts'
import type { LockParty } from '../../../base/protocol/inspection/api.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import type { LockEntry } from '../../../core/state/locks/locks.ts'
import { FirstItems, LOCK_ORDERS } from '../ordering.ts'
import type { KeyText, LockFilter, LockRow, Reports } from '../queries.ts'

interface Candidate {
  readonly replica: Replica
  readonly key: KeyText
  readonly waiterCount: number
  readonly holders: readonly LockEntry[]
  readonly queue: readonly LockEntry[]
}

export function reportLocks(replicas: readonly Replica[], filter: LockFilter): Reports['locks'] {
  const { prefixes, isExact, sort, limit } = filter
  const matches = (key: KeyText): boolean =>
    isExact ? prefixes.includes(key) : prefixes.some((prefix) => key.startsWith(prefix))
  const first = new FirstItems<Candidate>(limit, LOCK_ORDERS[sort])
  let held = 0
  let waiting = 0
  for (const replica of replicas) {
    for (const { name, isInternal, holders, queue } of replica.state.locks.all()) {
      if (isInternal || holders.length === 0) continue
      // A lock's name is one prefix character followed by its key (see `lockText`).
      const key = name.slice(1)
      if (!matches(key)) continue
      held++
      waiting += queue.length
      first.add({ replica, key, waiterCount: queue.length, holders, queue })
    }
  }
  return { locks: first.items.map((lock) => rowOf(lock, isExact)), held, waiting }
}

function rowOf({ replica, key, waiterCount, holders, queue }: Candidate, isFull: boolean): LockRow {
  const parties = (entries: readonly LockEntry[]): LockParty[] =>
    (isFull ? entries : entries.slice(0, 1)).map((entry) => {
      const { owner, shared, since, ttlMs: ttl, token, limit } = entry
      const expiresIn = replica.lockWaits.remainingMs(entry)
      const leasedKeys = token === 0 ? 0 : replica.state.leases.keysOf(token).length
      const optional = {
        ...(limit !== undefined && { limit }),
        ...(leasedKeys > 0 && { leasedKeys })
      }
      return { owner, shared, since, ttl, expiresIn, token, ...optional }
    })
  const partition = partitionOfGroup(replica.group)
  return {
    key,
    partition,
    holderCount: holders.length,
    waiterCount,
    holders: parties(holders),
    queue: parties(queue)
  }
}
