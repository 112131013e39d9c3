import { probe } from '../../../base/platform/code-probe.ts'
import { compareBytes, equalBytes, Malformed } from '../../../base/protocol/bytes.ts'
import type { AnchoredTransaction } from '../../../base/protocol/commit/transaction.ts'
import { decodeRecord } from '../../../base/protocol/keys/record.ts'
import type { Consistency, Request } from '../../../base/protocol/links/request.ts'
import {
  decodeMergedScan,
  type MergedScanRequest
} from '../../../base/protocol/reads/merged-scan.ts'
import {
  decodeRead,
  mergeExpiries,
  type ObservedExpiry
} from '../../../base/protocol/reads/read.ts'
import {
  type KeySpan,
  keyAfter,
  SCAN_PAGE,
  type ScanEntry,
  type ScanPage,
  type ScanRequest
} from '../../../base/protocol/reads/scan.ts'
import {
  encodePageReplies,
  PAGE_REQUESTS,
  type PageReply
} from '../../../base/protocol/reads/scan-batch.ts'
import { isWithin } from '../../../base/protocol/reads/watch.ts'
import type { Index } from '../../raft/types.ts'
import type { ExpiredRuns } from '../../state/keys/expired-runs.ts'
import { hasShortHeader, withoutValue } from '../../state/keys/keys.ts'
import { runUnlessDamaged } from '../../state/rows/damage.ts'
import {
  DATA_PREFIX,
  dataSpan,
  keyText,
  transactionName,
  userKeyOf
} from '../../state/rows/row-keys.ts'
import type { HeldKey } from '../../state/two-phase-commit/intents.ts'
import type { RangeOptions, RangePage } from '../../storage/cache/range-read.ts'
import { isAtFollower, redirectToLeader } from '../follower-reads.ts'
import type { NodeReplicas } from '../node-replicas.ts'
import { type Lost, lossRejection } from '../partition/lost-rows.ts'
import type { ReadView } from '../partition/read-view.ts'
import type { Replica } from '../replica.ts'
import {
  decodeOrReject,
  ok,
  type ReplyContent,
  type Responder,
  readScan,
  withoutLongWaits
} from '../replies.ts'
import { FolderScan } from './folder-scan.ts'
import { type KeyPage, mayReadKeyPage, readKeyPage } from './key-page.ts'
import { type IndexedKeys, MergedScan, type Scan, type ServedPage } from './merged-scan.ts'
import {
  entryOf,
  markOf,
  type ReadTime,
  readTimeOf,
  replyIndexOf,
  UNMARKED,
  visibilityOf
} from './visibility.ts'

/** Limits concurrent page reads to 4 large or 16 small. Each uses a thread and up to 1 MiB. */
const READ_COST_MAX = 16
const LARGE_PAGE_COST = 4
/** The largest page that counts as small. A scan over many partitions requests small pages. */
const SMALL_ENTRIES_MAX = 64
/**
 * The size limit of the reply to a request for several pages. Pages that do not fit are requested
 * again separately; that happens only with large values.
 */
const BATCH_BYTES_MAX = 4 * 1024 * 1024
/** Looking up this many keys of the index takes about as long as a large page of one group. */
const INDEXED_ENTRIES_PER_PAGE = 128
/**
 * A page of only expired keys is read again with many rows, because each read may wait for a flush.
 * Further reads follow only while they are fast, so that the caller gets its reply in time.
 */
const EMPTY_READ = { rows: 16_384, countMax: 4, fastMs: 100 } as const
const NO_KEYS: RangePage = { entries: [], next: undefined }
/** The maximum number of transactions whose status is queried for one page. */
const STATUS_QUERIES_MAX = 64
/** The approximate size of an entry without its key and value. */
const ENTRY_BYTES = 16

/** A page without its expired keys, not yet checked against the pending writes of transactions. */
interface VisiblePage {
  readonly entries: readonly ScanEntry[]
  readonly next: Uint8Array | undefined
  readonly observedExpiry: ObservedExpiry | undefined
  /** Whether it ends before a key that is `expiring`. */
  readonly meetsExpiry?: true
  /** As in KeyPage. */
  readonly omitted?: number | undefined
}

/** The group's state at the moment when a page was read. */
interface ReadPoint extends ReadTime {
  readonly applied: Index
  /** By `keyText`. */
  readonly heldKeys: ReadonlyMap<string, HeldKey>
}

interface Timing {
  readonly point: ReadPoint
  readonly readAt: number
  readonly ageMs: number
}

/**
 * Serves scans page by page. A page shows its group at a single moment. It ends before any key
 * whose value depends on an unresolved transaction or an uncommitted expiry; the next page waits
 * for that key. A short or empty page is therefore not the end of a scan: only a missing `next`
 * is.
 */
export class Scans {
  readonly #nodeReplicas: NodeReplicas
  readonly #cache: IndexedKeys
  #waiting: Scan[] = []
  #readCost = 0
  #lastMerged: { readonly body: Uint8Array; readonly request: MergedScanRequest } | undefined

  constructor(nodeReplicas: NodeReplicas, cache: IndexedKeys) {
    this.#nodeReplicas = nodeReplicas
    this.#cache = cache
  }

  /** How many pages of one group an encoded `merged-scan` counts as in admission. */
  costOfMerged(body: Uint8Array): number {
    try {
      const { groups, scan } = this.#decodeMerged(body)
      return this.costOfPage(groups.length, scan)
    } catch (error) {
      // The request is rejected as soon as it is admitted.
      if (error instanceof Malformed) return 1
      throw error
    }
  }

  /** Likewise for a page that is merged from so many groups. */
  costOfPage(groups: number, { entriesMax }: ScanRequest): number {
    const hasIndex = this.#cache.keyIndex.isComplete
    return hasIndex ? Math.ceil(entriesMax / INDEXED_ENTRIES_PER_PAGE) : groups
  }

  /** A request that is admitted at once is decoded only once. Throws Malformed. */
  readonly #decodeMerged = (body: Uint8Array): MergedScanRequest => {
    if (this.#lastMerged?.body !== body)
      this.#lastMerged = { body, request: decodeMergedScan(body) }
    return this.#lastMerged.request
  }

  answer(scan: Scan): void {
    scan.replica.read(scan.consistency, scan.responder, () => this.#admit(scan), scan.index)
  }

  answerMerged({ body, consistency }: Request, responder: Responder): void {
    const request = decodeOrReject(body, this.#decodeMerged, responder)
    if (request === undefined) return
    const merged = new MergedScan(this.#mergedDeps, request, consistency, responder)
    const { scan, folders } = request
    const maySkip = folders !== undefined && consistency === 'strong' && !scan.reverse
    merged.confirm(() => {
      if (maySkip) new FolderScan(merged, scan, folders).start()
      else merged.read(request, (page) => merged.reply(page))
    })
  }

  get #mergedDeps() {
    const read = (scan: Scan): void => this.#admit(scan)
    return { nodeReplicas: this.#nodeReplicas, cache: this.#cache, read }
  }

  /**
   * Reads one page of replicas that are confirmed, as a part of the request `whole`. `done` gets
   * none if one of them would have to wait for long, or needs its leader.
   */
  readPage(
    replicas: readonly Replica[],
    query: Pick<MergedScanRequest, 'scan' | 'share'>,
    whole: Responder,
    done: (page: ScanPage | undefined) => void
  ): void {
    const responder = withoutLongWaits({
      respond: ({ outcome, body }) => done(outcome === 'ok' ? SCAN_PAGE.decode(body) : undefined),
      isExpired: (now) => whole.isExpired(now),
      holder: whole.holder,
      allowsFollower: whole.allowsFollower
    })
    const [replica] = replicas
    if (replica !== undefined && replicas.length === 1) {
      const onPage = ({ page }: ServedPage): void => done(page)
      const request = query.scan
      return this.#admit({ replica, request, consistency: 'strong', index: 0, responder, onPage })
    }
    const request = { ...query, groups: replicas.map(({ group }) => ({ group, applied: 0 })) }
    const merged = new MergedScan(this.#mergedDeps, request, 'strong', responder)
    merged.read(request, (page) => {
      const { served, entries, next } = merged.limited(page)
      done(served.includes(undefined) ? undefined : { entries, next })
    })
  }

  /**
   * Answers a `scans` request when each of its pages has been served or rejected, or the reply is
   * full.
   */
  answerBatch({ body, consistency }: Request, batch: Responder): void {
    const pages = decodeOrReject(body, PAGE_REQUESTS.decode, batch) ?? []
    const replies = pages.map((): PageReply => undefined)
    const unanswered = new Set(pages.keys())
    const { holder, allowsFollower } = batch
    let bytes = 0
    for (const [i, page] of pages.entries()) {
      const respond = (reply?: ReplyContent): void => {
        if (!unanswered.delete(i)) return
        bytes += reply?.body.length ?? 0
        if (reply?.outcome === 'ok' && bytes <= BATCH_BYTES_MAX) replies[i] = reply
        if (unanswered.size > 0 && bytes <= BATCH_BYTES_MAX) return
        unanswered.clear()
        batch.respond(ok(0, encodePageReplies(replies)))
      }
      const isExpired = (now: number): boolean => batch.isExpired(now)
      const responder = withoutLongWaits({ respond, isExpired, holder, allowsFollower })
      const replica = this.#nodeReplicas.get(page.group)
      const request = readScan(page.body, responder)
      // A partition that would have to wait must not delay the others.
      if (request === undefined || !replica?.tryRead()) respond()
      else this.answer({ replica, request, consistency, index: page.minApplied, responder })
    }
  }

  /**
   * Reads the page, or queues the scan if the store is busy. A queued scan may see a newer state,
   * which is safe.
   */
  #admit(scan: Scan): void {
    if (this.#readCost < READ_COST_MAX || scan.rows !== undefined || isEmpty(scan)) {
      this.#read(scan)
      return
    }
    probe('replication: a scan is queued')
    this.#waiting.push(scan)
  }

  #release(cost: number): void {
    this.#readCost -= cost
    const now = this.#nodeReplicas.clock.monotonic()
    while (this.#readCost < READ_COST_MAX) {
      const scan = this.#waiting.shift()
      if (scan === undefined) return
      if (!scan.responder.isExpired(now)) this.#read(scan)
    }
  }

  #read(scan: Scan): void {
    const { replica, request, consistency } = scan
    const view = replica.tryRead()
    if (view === undefined) return reject(scan)
    const point = readPointOf(scan, view)
    const readAt = this.#nodeReplicas.clock.monotonic()
    const ageMs = consistency === 'eventual' ? this.#ageMs(replica, point) : 0
    const timing = { point, readAt, ageMs }
    if (mayReadKeyPage(scan) && !isEmpty(scan)) return this.#readKeys(scan, view, timing)
    const runs = runsOf(scan)
    const rest = runs ? runs.rest(request, request.reverse) : request
    const { emptyReads = 0 } = scan
    const span = { ...request, ...rest }
    const options = rangeOptionsOf(span, point, emptyReads > 0 ? EMPTY_READ.rows : span.entriesMax)
    const endRead = rest && emptyReads > 0 ? runs?.beginRead() : undefined
    const onRows = (rows: RangePage | undefined, lost?: Lost): void => {
      const run = runs && rows && expiredStartOf(rows, span, point)
      endRead?.(run)
      const isFast = this.#nodeReplicas.clock.monotonic() - readAt < EMPTY_READ.fastMs
      const goesOn = emptyReads === 0 ? rows?.entries.length !== 0 : isFast
      if (run?.isWhole && rows?.next !== undefined && goesOn && emptyReads < EMPTY_READ.countMax)
        return this.#admit({ ...scan, emptyReads: emptyReads + 1 })
      if (rows !== undefined) return this.#buildPage(rows, scan, timing)
      probe('replication: a replica is removed during a scan')
      reject(scan, lost)
    }
    let cached = isEmpty(scan) || rest === undefined ? NO_KEYS : scan.rows
    const isIntact = runUnlessDamaged(() => {
      if (options.cachesKeys) cached ??= view.cachedRange(options)
    })
    if (cached !== undefined || !isIntact) return onRows(cached)
    const cost = options.limit > SMALL_ENTRIES_MAX ? LARGE_PAGE_COST : 1
    this.#readCost += cost
    view.range(options, (rows, lost) => {
      onRows(rows, lost)
      this.#release(cost)
    })
  }

  #readKeys(scan: Scan, view: ReadView, timing: Timing): void {
    probe('replication: a page is read without its records')
    this.#readCost += LARGE_PAGE_COST
    readKeyPage(view, scan, timing.point, (page) => {
      if (page !== undefined) this.#buildPage(page, scan, timing)
      else this.#admit({ ...scan, request: { ...scan.request, areKeysEnough: false } })
      this.#release(LARGE_PAGE_COST)
    })
  }

  #buildPage(rows: RangePage | KeyPage, scan: Scan, { point, readAt, ageMs }: Timing): void {
    const { request, consistency } = scan
    const page = visiblePage(rows, request, { point, consistency })
    if (consistency === 'eventual') {
      const waitMs = ageMs + Math.ceil(this.#nodeReplicas.clock.monotonic() - readAt)
      const stalenessMs = Math.min(waitMs, Number.MAX_SAFE_INTEGER)
      sendPage(scan, { page, applied: point.applied, waitMs: stalenessMs })
    } else this.#checkIntents(scan, point, page)
  }

  #ageMs(replica: Replica, { heldKeys }: ReadPoint): number {
    const { followerReads } = this.#nodeReplicas
    const intents = [...heldKeys.values()].flatMap(({ intent }) => intent ?? [])
    const intentAges = intents.map(({ part }) => followerReads.msSince(part.time))
    return Math.max(followerReads.stalenessMs(replica), ...intentAges)
  }

  /**
   * Sends the page, cut off before the first key with a pending write whose transaction may have
   * committed.
   */
  #checkIntents(scan: Scan, point: ReadPoint, page: VisiblePage): void {
    const { request, consistency } = scan
    const span = spanUpTo(page.next, request)
    const conflicts = [...point.heldKeys.values()]
      .filter(({ key, intent }) => intent !== undefined && isWithin(key, span))
      .sort((a, b) => (request.reverse ? -1 : 1) * compareBytes(a.key, b.key))
    const [first] = conflicts
    if (point.undecidedUntil !== undefined && (first !== undefined || page.meetsExpiry))
      reject(scan)
    else if (first === undefined) this.#respond(scan, point, page)
    else if (consistency === 'session') {
      this.#respond(scan, point, truncateBefore(page, first.key, request))
    } else {
      this.#findUncertain(conflicts, (uncertain) => {
        if (uncertain === undefined) this.#respond(scan, point, page)
        else {
          probe('replication: a page ends before an intent')
          this.#respond(scan, point, truncateBefore(page, uncertain.key, request))
        }
      })
    }
  }

  /**
   * Finds the first key whose transaction may have committed before the page was read: one that is
   * not now known to be pending or aborted.
   */
  #findUncertain(
    conflicts: readonly HeldKey[],
    done: (uncertain: HeldKey | undefined) => void
  ): void {
    const transactions = new Map<string, AnchoredTransaction>()
    for (const { intent } of conflicts) {
      const ref = intent?.part.ref
      if (ref !== undefined && transactions.size < STATUS_QUERIES_MAX)
        transactions.set(transactionName(ref), ref)
    }
    const uncommitted = new Set<string>()
    let remaining = transactions.size
    for (const [name, ref] of transactions) {
      this.#nodeReplicas.resolver.queryStatus(ref, (status) => {
        if (status === 'pending' || status === 'aborted') uncommitted.add(name)
        if (--remaining > 0) return
        done(
          conflicts.find(
            ({ intent }) =>
              intent !== undefined && !uncommitted.has(transactionName(intent.part.ref))
          )
        )
      })
    }
  }

  #respond(scan: Scan, point: ReadPoint, page: VisiblePage): void {
    const { replica, responder, askedAt = point.now, expiryWaits = 0 } = scan
    if (!madeNoProgress(page.next, scan.request))
      return sendPage(scan, { page, applied: point.applied, waitMs: 0 })
    if (!replica.isLeader) return responder.respond(redirectToLeader(replica))
    if (!page.meetsExpiry || expiryWaits > 1)
      return this.#readOne(scan, responder.respond.bind(responder))
    // Read the whole page again, as of now. Keys may expire faster than each could be waited for.
    const readAgain = (reply: ReplyContent): void => {
      const again = { ...scan, rows: undefined, askedAt, expiryWaits: expiryWaits + 1 }
      if (reply.outcome === 'ok') this.#admit(again)
      else responder.respond(reply.outcome === 'unknown' ? replica.notLeader() : reply)
    }
    // If to commit the time has not helped, a transaction holds the key.
    if (expiryWaits > 0) this.#readOne(scan, readAgain)
    else replica.writes.commitTime({ respond: readAgain, isExpired: () => false })
  }

  /** Reads the first key of the span like a strong `get`, which may wait for a transaction. */
  #readOne({ replica, request, responder }: Scan, respond: Responder['respond']): void {
    probe('replication: a scan reads a single key')
    const { reverse, start, end } = request
    // In a reverse scan, `end` is the key to read plus a trailing zero byte, so drop that byte.
    const key = reverse ? (end?.subarray(0, -1) ?? start) : start
    let mark = UNMARKED
    replica.leaderReads.get(key, {
      onRecord: (record) => {
        mark = markOf(record?.lease, request)
      },
      respond: (answer) => respond(singleKeyPage(answer, { key, ...mark }, request)),
      holder: responder.holder,
      park: () => responder.park?.(),
      isExpired: (now) => responder.isExpired(now)
    })
  }
}

function reject({ replica, responder }: Scan, lost?: Lost): void {
  responder.respond(lost ? lossRejection(replica, lost) : redirectToLeader(replica))
}

/** Whether the group has no keys, so that the store need not be read. */
function isEmpty({ replica }: Scan): boolean {
  return replica.state.keyCount === 0
}

/** Whatever the `limit` of rows, the read ends after about a page of live keys. */
function rangeOptionsOf(request: ScanRequest, { now }: ReadPoint, limit: number): RangeOptions {
  const { reverse, keysOnly, entriesMax, bytesMax } = request
  const [gte, lt] = dataSpan(request)
  const bytesMin = limit > entriesMax ? bytesMax / entriesMax : 0
  const pageBytesOf = (rowKey: Uint8Array, stored: Uint8Array): number => {
    const { value, expiresAt } = decodeRecord(stored)
    if (expiresAt !== undefined && expiresAt <= now) return 0
    const keyBytes = rowKey.length - DATA_PREFIX.length
    return Math.max(bytesMin, keyBytes + (keysOnly ? 0 : value.length) + ENTRY_BYTES)
  }
  const size = { max: bytesMax, of: pageBytesOf }
  const cachesKeys = limit <= SMALL_ENTRIES_MAX
  const projection = keysOnly ? { project: withoutValue } : {}
  const range = { gte, lt, reverse, isHeadEnough: keysOnly ? hasShortHeader : undefined }
  return { range, limit, size, cachesKeys, ...projection }
}

/** Undefined if the scan must see every row, or the replica cannot tell what stays expired. */
function runsOf({ replica, request, rows, responder }: Scan): ExpiredRuns | undefined {
  const { state, isLeader, log } = replica
  if (isAtFollower(replica, responder)) return undefined
  if (state.quarantine !== undefined) state.expiries.runs.clear()
  else if (!request.isRaw && rows === undefined && (!isLeader || log.isCurrent))
    return state.expiries.runs
  return undefined
}

/** The start of `span` in which `rows` have only hidden keys, and whether those are all rows. */
function expiredStartOf(
  rows: RangePage,
  span: ScanRequest,
  point: ReadPoint
): KeySpan & { readonly isWhole: boolean } {
  const first = rows.entries.find(([at, stored]) => {
    const key = userKeyOf(at)
    const since = point.heldKeys.get(keyText(key))?.since
    return visibilityOf(key, decodeRecord(stored), point, since) !== 'hidden'
  })
  const next = first ? boundAt(userKeyOf(first[0]), span) : rows.next && userKeyOf(rows.next)
  return { ...spanUpTo(next, span), isWhole: first === undefined }
}

function readPointOf(scan: Scan, view: ReadView): ReadPoint {
  const { replica, request, consistency, responder } = scan
  const { transactions } = replica.state
  const held = transactions.holdsAny && !request.isRaw ? transactions.heldIn(request) : []
  const heldKeys = new Map(held.map((one) => [keyText(one.key), one]))
  const { holder, allowsFollower } = responder
  const time = readTimeOf(replica, view, request, { consistency, holder, allowsFollower })
  const applied = replyIndexOf(replica, request, view.applied)
  return { ...time, askedAt: scan.askedAt, applied, heldKeys }
}

function sendPage({ request, responder, onPage, consistency }: Scan, served: ServedPage): void {
  if (onPage !== undefined) return onPage(served)
  const { page, applied, waitMs } = served
  // The client of a session hides the keys that it has seen expire.
  const isCounted = ({ expiresAt }: ScanEntry) => consistency !== 'session' || !expiresAt
  const omits = request.isCountEnough && !page.omitted && page.entries.every(isCounted)
  const sent = omits ? { ...page, entries: [], omitted: page.entries.length } : page
  responder.respond({ ...ok(applied, SCAN_PAGE.encode(sent)), waitMs })
}

function singleKeyPage(
  answer: ReplyContent,
  entry: Pick<ScanEntry, 'key' | 'isLeased'>,
  request: ScanRequest
): ReplyContent {
  if (answer.outcome !== 'ok') return answer
  const { record, observedExpiry } = decodeRead(answer.body)
  const value = request.keysOnly ? new Uint8Array(0) : (record?.value ?? new Uint8Array(0))
  const entries: readonly ScanEntry[] = record === undefined ? [] : [{ ...record, ...entry, value }]
  const page = { entries, next: boundAfter(entry.key, request), observedExpiry }
  return { ...answer, body: SCAN_PAGE.encode(page) }
}

/**
 * Filters out expired and flushed keys and applies the page limits. A key may have expired by the
 * clock before any log entry records that time. An `eventual` scan skips such a key. Other scans
 * end the page before it.
 */
function visiblePage(
  rows: RangePage | KeyPage,
  request: ScanRequest,
  { point, consistency }: { readonly point: ReadPoint; readonly consistency: Consistency }
): VisiblePage {
  const { entriesMax, bytesMax } = request
  const { heldKeys } = point
  const entries: ScanEntry[] = []
  let observedExpiry: ObservedExpiry | undefined
  let bytes = 0
  for (const [at, stored] of rows.entries) {
    const key = userKeyOf(at)
    const record = 'recordOf' in rows ? rows.recordOf(key) : decodeRecord(stored)
    const since = heldKeys.size === 0 ? undefined : heldKeys.get(keyText(key))?.since
    const visibility = visibilityOf(key, record, point, since)
    if (visibility === 'expiring') {
      if (consistency !== 'eventual')
        return { entries, next: boundAt(key, request), observedExpiry, meetsExpiry: true }
      const { revision, expiresAt = 0 } = record
      observedExpiry = mergeExpiries(observedExpiry, { revision, expiresAt })
    }
    if (visibility !== 'shown') continue
    const entry = entryOf(key, record, request, point.now)
    bytes += key.length + entry.value.length + ENTRY_BYTES
    const isFull = entries.length >= entriesMax || (entries.length > 0 && bytes > bytesMax)
    if (isFull) return { entries, next: boundAt(key, request), observedExpiry }
    entries.push(entry)
  }
  const next = rows.next === undefined ? undefined : userKeyOf(rows.next)
  const omitted = 'omitted' in rows ? rows.omitted : undefined
  return { entries, next: restFrom(next, request), observedExpiry, omitted }
}

/** The range bound that makes the next page start with `key`. */
function boundAt(key: Uint8Array, { reverse }: ScanRequest): Uint8Array {
  return reverse ? keyAfter(key) : key
}

/**
 * Returns the bound at which a scan resumes after `key`, or undefined if nothing of the requested
 * span remains.
 */
function boundAfter(key: Uint8Array, request: ScanRequest): Uint8Array | undefined {
  return restFrom(request.reverse ? key : keyAfter(key), request)
}

/** Returns `next` if part of the requested span remains to be scanned, otherwise undefined. */
function restFrom(
  next: Uint8Array | undefined,
  { start, end, reverse }: ScanRequest
): Uint8Array | undefined {
  if (next === undefined) return undefined
  const isRest = reverse
    ? compareBytes(next, start) > 0
    : end === undefined || compareBytes(next, end) < 0
  return isRest ? next : undefined
}

/**
 * Returns the key span that a page covers. `next` is where the following page starts, or undefined
 * for the last page.
 */
function spanUpTo(next: Uint8Array | undefined, { start, end, reverse }: ScanRequest): KeySpan {
  if (next === undefined) return { start, end }
  return reverse ? { start: next, end } : { start, end: next }
}

function madeNoProgress(next: Uint8Array | undefined, request: ScanRequest): boolean {
  const bound = request.reverse ? request.end : request.start
  return next !== undefined && bound !== undefined && equalBytes(next, bound)
}

function truncateBefore(page: VisiblePage, key: Uint8Array, request: ScanRequest): VisiblePage {
  const next = boundAt(key, request)
  const span = spanUpTo(next, request)
  const entries = page.entries.filter((entry) => isWithin(entry.key, span))
  return { entries, next, observedExpiry: page.observedExpiry }
}
