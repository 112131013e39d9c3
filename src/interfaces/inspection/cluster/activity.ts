import { type GroupId, groupOfPartition } from '../../../base/protocol/ids.ts'
import type {
  JsonKey,
  LiveTopics,
  LockList,
  LockParty,
  QueueList,
  SlowRequests,
  TransactionList
} from '../../../base/protocol/inspection/api.ts'
import { partitionOf, partitionOfPrefix } from '../../../base/protocol/keys/partitioning.ts'
import { listQueues } from '../../../base/protocol/queue/selection.ts'
import { LISTED_KEYS_MAX } from '../node/transactions.ts'
import { LOCK_ORDERS } from '../ordering.ts'
import { type KeyText, keyBytes, type LockFilter, type Reports } from '../queries.ts'
import { PARTIAL_WAIT_MS, type Survey } from './survey.ts'

const CHANGES_MAX = 60

/** How keys are shown to one caller. */
export interface KeyDisplay {
  format(key: KeyText): JsonKey
  mayRead(key: KeyText): boolean
}

/** Adds four standard deviations to the expected number of rows, and a few for small numbers. */
const rowsToRequest = (expected: number): number =>
  Math.ceil(expected + 4 * Math.sqrt(expected) + 4)

export async function readLocks(
  survey: Survey,
  { offset, ...filter }: LockFilter & { readonly offset: number },
  { format }: KeyDisplay
): Promise<LockList> {
  const limit = offset + filter.limit
  const { reports, missing, sorted } = await readFirstLocks(survey, { ...filter, limit })
  const dated = (parties: readonly LockParty[]): LockParty[] =>
    parties.map((party) => ({ ...party, since: survey.deps.date(party.since) }))
  return {
    time: survey.deps.date(),
    locks: sorted.slice(offset, limit).map((lock) => ({
      ...lock,
      key: format(lock.key),
      holders: dated(lock.holders),
      queue: dated(lock.queue)
    })),
    held: reports.reduce((sum, { held }) => sum + held, 0),
    waiting: reports.reduce((sum, { waiting }) => sum + waiting, 0),
    missingPartitions: missing.length
  }
}

/**
 * Hashing spreads the first locks over the nodes, so each node sends only about its share. If a
 * node may have held back one of them, those that answered are queried again. Half of the time is
 * kept for that.
 */
async function readFirstLocks(survey: Survey, filter: LockFilter) {
  const { isExact, prefixes, limit, sort } = filter
  const { partitions } = survey.map.settings
  const wanted = isExact
    ? prefixes.map((key) => groupOfPartition(partitionOf(keyBytes(key), partitions)))
    : survey.allGroups
  const order = LOCK_ORDERS[sort]
  const sortedOf = (reports: readonly Reports['locks'][]) =>
    reports.flatMap(({ locks }) => locks).sort(order)
  const shareOf = (groups: readonly GroupId[]) => {
    const rows = rowsToRequest((limit * groups.length) / wanted.length)
    return { ...filter, limit: Math.min(limit, rows), groups }
  }
  const waitMs = Math.min(PARTIAL_WAIT_MS, Math.ceil(survey.remainingMs / 2))
  const first = await survey.groups(wanted, 'locks', shareOf, waitMs)
  const sorted = sortedOf(first.reports)
  const last = sorted[limit - 1]
  const isComplete = first.reports.every(({ locks, held }) => {
    const own = locks.at(-1)
    return held === locks.length || (own && last && order(own, last) >= 0)
  })
  if (isComplete) return { ...first, sorted }
  const silent = new Set(first.missing)
  const answered = wanted.filter((group) => !silent.has(group))
  const { reports, missing } = await survey.groups(answered, 'locks', (groups) => ({
    ...filter,
    groups
  }))
  return { reports, missing: [...silent, ...missing], sorted: sortedOf(reports) }
}

export async function readTransactions(
  survey: Survey,
  limit: number,
  { format, mayRead }: KeyDisplay
): Promise<TransactionList> {
  const { reports, missing } = await survey.groups(survey.allGroups, 'transactions', (groups) => ({
    groups,
    limit
  }))
  const states = new Map(reports.flatMap(({ decisions }) => decisions))
  const rows = reports.flatMap(({ parts }) => parts).sort((a, b) => a.since - b.since)
  const oldest = [...Map.groupBy(rows, ({ id }) => id)].slice(0, limit)
  const transactions = oldest.map(([id, parts]) => ({
    id,
    state: states.get(id) ?? parts[0]?.state ?? 'pending',
    since: survey.deps.date(Math.min(...parts.map(({ since }) => since))),
    partitions: parts.flatMap(({ partitions }) => partitions).sort((a, b) => a - b),
    keys: parts
      .flatMap(({ keys }) => keys)
      .slice(0, LISTED_KEYS_MAX)
      .flatMap(({ key, access }) => (mayRead(key) ? [{ key: format(key), access }] : [])),
    keyCount: parts.reduce((sum, { keyCount }) => sum + keyCount, 0),
    blocked: parts.reduce((sum, { blocked }) => sum + blocked, 0),
    blockedMs: Math.round(Math.max(...parts.map(({ blockedMs }) => blockedMs)))
  }))
  return { time: survey.deps.date(), transactions, missingPartitions: missing.length }
}

export async function readQueues(survey: Survey, limit: number): Promise<QueueList> {
  const queryFor = (groups: readonly GroupId[]) => ({ groups, limit })
  const { reports, missing } = await survey.groups(survey.allGroups, 'queues', queryFor)
  const queues = reports.flatMap((report) => report.queues)
  return {
    time: survey.deps.date(),
    queues: listQueues(queues, limit),
    total: reports.reduce((sum, { total }) => sum + total, 0),
    missingPartitions: reports.reduce((sum, one) => sum + one.missingPartitions, missing.length)
  }
}

export async function readSlowRequests(
  survey: Survey,
  limit: number,
  { format, mayRead }: KeyDisplay
): Promise<SlowRequests> {
  const { reports, unreachable } = await survey.allNodes('slow', { limit })
  const requests = [...reports]
    .flatMap(([node, records]) =>
      records.map((record) => ({ node, ...record, time: survey.deps.date(record.time) }))
    )
    .sort((a, b) => b.time - a.time)
    .slice(0, limit)
    .map(({ key, ...request }) =>
      key !== undefined && mayRead(key) ? { ...request, key: format(key) } : request
    )
  return { time: survey.deps.date(), unreachable, requests }
}

/**
 * Returns the changes after `positions`, and advances `positions`. A group that has no position yet
 * starts at its current state.
 */
export async function readChanges(
  survey: Survey,
  prefix: KeyText,
  positions: Map<GroupId, number>,
  { format }: KeyDisplay
): Promise<LiveTopics['changes']> {
  const single = partitionOfPrefix(keyBytes(prefix), survey.map.settings.partitions)
  const wanted = single === undefined ? survey.allGroups : [groupOfPartition(single)]
  const { reports } = await survey.groups(wanted, 'changes', (groups) => {
    const after = groups.map((group) => positions.get(group) ?? null)
    return {
      groups,
      prefix,
      after,
      limit: Math.ceil((CHANGES_MAX * groups.length) / wanted.length)
    }
  })
  for (const report of reports) for (const [group, at] of report.positions) positions.set(group, at)
  const time = survey.deps.date()
  return {
    changes: reports.flatMap(({ changes }) =>
      changes.map((row) => ({ ...row, time, key: format(row.key) }))
    ),
    skipped: reports.reduce((sum, { skipped }) => sum + skipped, 0)
  }
}
