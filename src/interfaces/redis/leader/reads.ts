import { KEY_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { toBytes } from '../../../client/redis/byte-string.ts'
import { ELSEWHERE } from '../../../client/redis/call.ts'
import { encodeOutcomes, type Program, type Query } from '../../../client/redis/messages.ts'
import type { ExpiryPause } from '../../../core/replication/redis/expiry-pause.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { ok, type ReplyContent, type Responder } from '../../../core/replication/replies.ts'
import { runUnlessDamaged } from '../../../core/state/damage.ts'
import { unlessExpired } from '../../../core/state/keys.ts'
import type { Evaluation } from '../evaluation/evaluation.ts'
import { ABSENT_KEY, encodeFetchedRows, type FetchedKey } from '../evaluation/fetched-rows.ts'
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
  pause: ExpiryPause,
  query: Fetch,
  responder: Responder
): void {
  if (!replica.isReadable) return responder.respond(replica.notLeader())
  const { state } = replica
  const time = replica.clock.now()
  const retry = (): void => {
    runUnlessDamaged(() => fetchRows(replica, pause, query, responder))
  }
  const keys: FetchedKey[] = []
  let bytes = 0
  for (const storedKey of query.storedKeys) {
    if (bytes >= FETCH_BYTES_TARGET) break
    const key = toBytes(storedKey)
    const isValid = key.length <= KEY_BYTES_MAX
    if (isValid && pause.covers(key)) return pause.wait(responder, retry)
    const fetched = isValid ? readKey(replica, key, time) : ABSENT_KEY
    if (fetched === undefined) return awaitKey(replica, key, responder, retry)
    if (query.mode === 'watch' && fetched.revision === 0) state.trackAbsence(key)
    const head = query.mode === 'heads' ? fetched.head : undefined
    keys.push({ ...fetched, head })
    bytes += (head?.bytes.length ?? 0) + 48
  }
  const pages: (Uint8Array | undefined)[] = []
  const pageSet = keys[0]?.pageSet
  for (const page of query.pages.slice(0, FETCH_PAGES_MAX)) {
    if (!pageSet || bytes >= FETCH_BYTES_TARGET) break
    const row = state.pages.read(pageSet, page)
    pages.push(row)
    bytes += (row?.length ?? 0) + 8
  }
  const applied = state.applied.index
  responder.respond(ok(applied, encodeFetchedRows({ time, applied, keys, pages })))
}

/**
 * Returns undefined if the key has an intent, or if it has expired by `time` but the expiry is not
 * committed yet.
 */
function readKey({ state }: Replica, key: Uint8Array, time: number): FetchedKey | undefined {
  if (state.transactions.intentOn(key) !== undefined) return undefined
  const record = state.read(key)
  if (record === undefined) return { ...ABSENT_KEY, absentSince: state.absentSince(key) }
  if (unlessExpired(record, time) === undefined) return undefined
  const { revision, attributes } = record
  return { revision, absentSince: 0, head: headOf(record), pageSet: attributes?.pageSet ?? '' }
}

function awaitKey(
  replica: Replica,
  key: Uint8Array,
  responder: Responder,
  retry: () => void
): void {
  const holder = replica.state.transactions.holderOf(key)
  if (!replica.isLeader) responder.respond(replica.notLeader())
  else if (holder !== undefined) replica.intentWaits.wait(holder, responder, retry)
  else {
    // Read the expired key in the ordinary way, then retry. That read commits the current time,
    // which makes the expiry final.
    replica.leaderReads.serve(key, {
      respond: (reply) => (reply.outcome === 'ok' ? retry() : responder.respond(reply)),
      isExpired: (now) => responder.isExpired(now)
    })
  }
}
