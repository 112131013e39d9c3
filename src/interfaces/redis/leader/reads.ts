import { LOG_READS_SINCE } from '../../../base/protocol/commit/log-read.ts'
import type { KeyRecord } from '../../../base/protocol/keys/record.ts'
import { KEY_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { toBytes } from '../../../client/redis/byte-string.ts'
import { ELSEWHERE } from '../../../client/redis/call.ts'
import { encodeOutcomes, type Program, type Query } from '../../../client/redis/messages.ts'
import { isObstacle, type ReadView } from '../../../core/replication/partition/read-view.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { ok, type ReplyContent, type Responder } from '../../../core/replication/replies.ts'
import { unlessExpired } from '../../../core/state/keys/keys.ts'
import { runUnlessDamaged } from '../../../core/state/rows/damage.ts'
import type { Evaluation } from '../evaluation/evaluation.ts'
import { ABSENT_KEY, FETCHED_ROWS, type FetchedKey } from '../evaluation/fetched-rows.ts'
import { BATCH_CALLS_MAX, Batch, outcomesOf, wantsLookups } from './batch.ts'
import { headOf } from './local-rows.ts'

type Fetch = Extract<Query, { readonly type: 'fetch' }>

const REPLY_BYTES_MAX = 8 * 1024 * 1024
const FETCH_BYTES_TARGET = 2 * 1024 * 1024
/** Reading this many small pages from the disk takes about 20 ms. */
const FETCH_PAGES_MAX = 1_024

/** Runs commands that only read. The leader must have confirmed that its state is current. */
export function evaluateReads(evaluation: Evaluation, program: Program): ReplyContent {
  const batch = new Batch(evaluation, BATCH_CALLS_MAX)
  const steps = batch.run(program)
  // If the replies are too large to send, tell the requesting node to evaluate the last call
  // itself. That call has the oversized reply, because a large reply ends the batch.
  const tooLarge = batch.replyBytes > REPLY_BYTES_MAX ? steps.flat().at(-1) : undefined
  if (tooLarge !== undefined) tooLarge.outcome = ELSEWHERE
  return ok(evaluation.source.applied, encodeOutcomes(outcomesOf(steps), wantsLookups(program)))
}

/**
 * Answers with a strong read of the rows. First waits for any transaction that holds them, and for
 * any due expiry to be committed. The leader must have confirmed that its state is current.
 */
export function fetchRows(
  replica: Replica,
  view: ReadView,
  query: Fetch,
  responder: Responder
): void {
  const { log, leaderReads } = replica
  const time = replica.clock.now()
  const hasStamps = log.clusterVersion >= LOG_READS_SINCE
  const retry = (): void => {
    runUnlessDamaged(() =>
      leaderReads.resume(responder, (later) => fetchRows(replica, later, query, responder))
    )
  }
  const keys: FetchedKey[] = []
  let bytes = 0
  for (const storedKey of query.storedKeys) {
    if (bytes >= FETCH_BYTES_TARGET) break
    const key = toBytes(storedKey)
    const isValid = key.length <= KEY_BYTES_MAX
    const read = isValid ? view.get(key) : undefined
    if (isObstacle(read)) return leaderReads.waitFor(read, responder, retry)
    if (read && !unlessExpired(read, time)) return commitExpiry(replica, key, responder, retry)
    const fetched = isValid ? fetchedKey(view, key, read) : ABSENT_KEY
    // The check of an absent key needs all writes from now on.
    const recent = fetched.revision === 0 && log.isLeader ? log.recentWrites() : undefined
    // Version 7 has no stamps, so it must watch every key that it will check.
    if (query.mode === 'watch' || !hasStamps) recent?.watch(key, view.applied)
    const head = query.mode === 'heads' ? fetched.head : undefined
    keys.push({ ...fetched, head })
    bytes += (head?.bytes.length ?? 0) + 48
  }
  const pages: (Uint8Array | undefined)[] = []
  const pageSet = keys[0]?.pageSet
  for (const page of query.pages.slice(0, FETCH_PAGES_MAX)) {
    if (!pageSet || bytes >= FETCH_BYTES_TARGET) break
    const row = view.page(pageSet, page)
    pages.push(row)
    bytes += (row?.length ?? 0) + 8
  }
  const { applied } = view
  const stamp = hasStamps ? { stamp: log.states.stamp } : {}
  responder.respond(ok(applied, FETCHED_ROWS.encode({ time, applied, keys, pages, ...stamp })))
}

function fetchedKey(view: ReadView, key: Uint8Array, record: KeyRecord | undefined): FetchedKey {
  if (record === undefined) return { ...ABSENT_KEY, absentSince: view.absentSince(key) }
  const { revision, attributes } = record
  return { revision, absentSince: 0, head: headOf(record), pageSet: attributes?.pageSet ?? '' }
}

/** Reads an expired key in the ordinary way, which commits the current time, and then retries. */
function commitExpiry(
  replica: Replica,
  key: Uint8Array,
  responder: Responder,
  retry: () => void
): void {
  replica.leaderReads.serve(key, {
    respond: (reply) => (reply.outcome === 'ok' ? retry() : responder.respond(reply)),
    park: () => responder.park?.(),
    isExpired: (now) => responder.isExpired(now)
  })
}
