import { Buffer } from 'node:buffer'
import type { Readable } from 'node:stream'
import type { Cancel } from '../../../base/platform/clock.ts'
import {
  type Coroutine,
  runInterruptible,
  spawn,
  suspend
} from '../../../base/platform/coroutine.ts'
import { realClock, realTimers } from '../../../base/platform/system.ts'
import { equalBytes } from '../../../base/protocol/bytes.ts'
import type { IdempotentRequest } from '../../../base/protocol/commands/idempotency.ts'
import { failure } from '../../../base/protocol/errors.ts'
import { type GroupId, groupOfPartition } from '../../../base/protocol/ids.ts'
import { partitionOf } from '../../../base/protocol/keys/partitioning.ts'
import { TIMEOUT_MS_DEFAULT } from '../../../base/protocol/limits.ts'
import { type KeySpan, keyAfter, type ScanEntry } from '../../../base/protocol/reads/scan.ts'
import { groupsOf, type KeyRange } from '../../../client/calls/arguments.ts'
import { type CountOutcome, countRange } from '../../../client/operations/scans/count-range.ts'
import { deleteRange } from '../../../client/operations/scans/delete-range.ts'
import { PAGES_IN_FLIGHT_MAX, type ScanContext } from '../../../client/operations/scans/scan.ts'
import { type MergedPage, scanPage } from '../../../client/operations/scans/scan-page.ts'
import { PositionReader } from '../../../client/operations/watches/watch-positions.ts'
import type { CallOutcome, MayHold, RequestOptions } from '../../../client/routing/calls/types.ts'
import { type GroupsQuery, pagesOfGroups } from '../../../client/routing/merged-scans.ts'
import { deleteRangeAction } from '../../../core/auth/rules.ts'
import { type Backend, NO_MAP } from '../../backend/backend.ts'
import { PAGE_ENTRIES_DEFAULT } from '../api/scans.ts'
import { BadRequest } from '../bad-request.ts'
import type { EndpointCall } from '../endpoint-call.ts'
import { JSON_TYPE } from '../exchange.ts'
import { idempotentRequestOf, withInnerKey } from '../idempotency.ts'
import { jsonBytes } from '../json-bytes.ts'
import { BudgetedRead } from '../output/budgeted-read.ts'
import { jsonSizeOf, jsonStream } from '../output/json-stream.ts'
import { ResponseOutput, targetOf } from '../output/response-output.ts'
import { encodeCursor, rangeOf, remainingSpan } from '../ranges.ts'
import { advanceSession, readSession, runCancellable, sendError } from '../response.ts'
import { hasSeenExpire, readInSession } from '../session-token.ts'
import { type Change, type ChangeOutcome, runChange, serveChange } from '../stored-responses.ts'
import type { Encoding } from '../url-keys.ts'
import { ScanSlots } from './scan-slots.ts'

/** The maximum size of a page as JSON. The first entry is included even if it is larger. */
const PAGE_BYTES_MAX = 4 * 1024 * 1024
/** The part of PAGE_BYTES_MAX that is reserved for the enclosing JSON object and the cursor. */
const ENVELOPE_BYTES = 8 * 1024

/** A page with a larger value is serialized as the client reads it. */
const STREAMED_VALUE_BYTES_MIN = 64 * 1024

const BUSY = failure(
  'overloaded',
  'the scan timed out waiting for other large scans on this node; retry later or with a ' +
    'longer timeout'
)

const NOT_HELD = { ok: false, failure: failure('too_large', 'the page does not fit now') } as const

/** How much each scanned group adds to the default timeout. An idle node needs under 1 ms. */
const TIMEOUT_MS_PER_GROUP = 5

type Page = Extract<MergedPage, { readonly ok: true }>

interface PageFormat {
  readonly reverse: boolean
  readonly keysOnly: boolean
  readonly encoding: Encoding
}

export class ScanRoutes {
  readonly #slots = new ScanSlots(BUSY, { clock: realClock, timers: realTimers })
  /** The pages of a count are outside the output budget, so counts take turns. */
  readonly #countSlots = new ScanSlots(BUSY, { clock: realClock, timers: realTimers })

  read(call: EndpointCall<'scan'>): void {
    const { reply, backend, query } = call
    if (query.partialAfter !== undefined) throw new BadRequest('partialAfter needs a delimiter')
    const { encoding, cursor = '', keysOnly = false, reverse = false } = query
    const { consistency = 'strong', limit = PAGE_ENTRIES_DEFAULT } = query
    const marksLeases = query.leases ?? false
    const range = rangeOf(query, encoding)
    const span = cursor === '' ? range.span : remainingSpan(range.span, cursor, reverse)
    const session = readSession(reply, backend)
    const groups = groupsIn(backend, { ...range, span })
    if (groups === undefined) return sendError(reply, NO_MAP)
    const { readOptions, observedExpiry } = readInSession(consistency, session.state, groups)
    const scan = { groups, span, reverse, keysOnly, marksLeases, limit, ...readOptions }
    const { timeout = Math.max(TIMEOUT_MS_DEFAULT, groups.length * TIMEOUT_MS_PER_GROUP) } = query
    runCancellable<MergedPage>(
      reply,
      (finish) => this.#scanWithinBudget(call, scan, timeout, finish),
      (page) => {
        if (!page.ok) return sendError(reply, page.failure)
        const isEventual = consistency === 'eventual'
        advanceSession(reply, session, page.groups, isEventual)
        if (isEventual) {
          reply.header('keymesh-staleness-ms', String(page.stalenessMs))
        }
        const entries = page.entries.filter((entry) => !hasSeenExpire(entry, observedExpiry))
        const output = ResponseOutput.of(targetOf(backend.output, reply.raw))
        const body = encodePage({ ...page, entries }, { reverse, keysOnly, encoding }, output)
        reply.type(JSON_TYPE).send(body)
      }
    )
  }

  count({ reply, backend, query, options: { timeoutMs, trace } }: EndpointCall<'count'>): void {
    const range = rangeOf(query, query.encoding)
    const groups = groupsIn(backend, range)
    if (groups === undefined) return sendError(reply, NO_MAP)
    const scan = { groups, span: range.span, consistency: 'strong' } as const
    const deadline = realClock.monotonic() + timeoutMs
    const options = { timeoutMs, deadline, trace }
    const start = (finish: (outcome: CountOutcome) => void): Cancel =>
      this.#countSlots.run<CountOutcome>(
        timeoutMs,
        (_, done) => countRange(contextOf(backend), scan, options, done),
        finish
      )
    runCancellable(reply, start, (outcome) => {
      if (outcome.ok) reply.send({ count: outcome.count })
      else sendError(reply, outcome.failure)
    })
  }

  delete(call: EndpointCall<'deleteRange'>): void {
    const { reply, backend, options } = call
    const { prefix = '', encoding } = call.query
    // Reject an empty prefix. Otherwise an unset variable in a user's script would delete all keys.
    if (prefix === '')
      throw new BadRequest('prefix is missing or empty; give the prefix of the keys to delete')
    const { span, ...range } = rangeOf({ prefix }, encoding)
    const groups = groupsIn(backend, { ...range, span })
    if (groups === undefined) return sendError(reply, NO_MAP)
    // Authorize the whole range first, so that no refusal comes after some keys were deleted.
    const refusal = reply.request.login?.caller.authorize(deleteRangeAction(span), options.trace)
    if (refusal !== undefined) return sendError(reply, refusal)
    const idempotency = idempotentRequestOf(call, span.start, {})
    const run: Change['run'] = (finish) =>
      runInterruptible(deleteOnce(backend, { groups, span }, idempotency, options), finish)
    serveChange(call, { idempotency, run })
  }

  #scanWithinBudget(
    { reply, backend, options: { trace } }: EndpointCall<'scan'>,
    scan: Parameters<typeof scanPage>[1],
    timeoutMs: number,
    finish: (page: MergedPage) => void
  ): Cancel {
    const isWide = scan.groups.length > PAGES_IN_FLIGHT_MAX
    return new BudgetedRead<MergedPage>(targetOf(backend.output, reply.raw), {
      timeoutMs,
      start: (remainingMs, mayHold, end) => {
        const context = countingContext(backend, scan.groups.length, mayHold)
        const read = (timeoutMs: number, done: typeof end): Cancel =>
          scanPage(context, scan, { timeoutMs, trace }, done)
        return isWide ? this.#slots.run<MergedPage>(remainingMs, read, end) : read(remainingMs, end)
      },
      done: finish,
      fail: (failed) => finish({ ok: false, failure: failed })
    }).start()
  }
}

/**
 * With an idempotency key, it first stores the revision counters of the partitions. A repeat thus
 * completes the first request, and spares the keys that were written since.
 */
function* deleteOnce(
  backend: Backend,
  range: Parameters<typeof deleteRange>[1],
  idempotency: IdempotentRequest | undefined,
  options: RequestOptions
): Coroutine<ChangeOutcome> {
  const context = contextOf(backend)
  const deadline = realClock.monotonic() + options.timeoutMs
  let counters: ReadonlyMap<GroupId, number> | undefined
  if (idempotency !== undefined) {
    const run: Change['run'] = (done) => {
      spawn(new PositionReader(context).read({ ...range, ...options }), (read) =>
        done(read.ok ? { ok: true, body: [...read.byGroup], groups: [] } : read)
      )
      return () => {}
    }
    const first = yield* runChange(
      backend,
      { idempotency: withInnerKey(idempotency), run },
      options
    )
    if (!first.ok) return first
    counters = new Map(first.body as [GroupId, number][])
  }
  return yield* suspend<ChangeOutcome>((done) =>
    deleteRange(context, range, { ...options, deadline, counters }, (outcome) =>
      done(outcome.ok ? { ...outcome, body: { deleted: outcome.deleted } } : outcome)
    )
  )
}

function contextOf(backend: Backend, call: Backend['call'] = backend.call.bind(backend)) {
  const base = { call, clock: realClock, timers: realTimers }
  return {
    ...base,
    map: backend.map(),
    merging: { ...base, mergeableGroups: (query: GroupsQuery) => backend.mergeableGroups(query) }
  }
}

/** Reports the size of the latest pages of all groups, and fails a page that may not be held. */
function countingContext(backend: Backend, groups: number, mayHold: MayHold): ScanContext {
  const pageBytes = new Map<GroupId, number>()
  let bytes = 0
  const isHeld = (outcome: CallOutcome): boolean => {
    if (!outcome.ok || (outcome.kind !== 'scan' && outcome.kind !== 'merged-scan')) return true
    for (const { group, page } of outcome.kind === 'scan' ? [outcome] : pagesOfGroups(outcome)) {
      let size = 0
      for (const { key, value } of page.entries) size += key.length + value.length
      bytes += size - (pageBytes.get(group) ?? 0)
      pageBytes.set(group, size)
    }
    return mayHold(bytes, (bytes / Math.max(1, pageBytes.size)) * groups)
  }
  return contextOf(backend, (operation, options, done) =>
    backend.call(operation, options, (outcome) => done(isHeld(outcome) ? outcome : NOT_HELD))
  )
}

function groupsIn(backend: Backend, range: KeyRange): readonly GroupId[] | undefined {
  const partitions = backend.map()?.settings.partitions
  if (partitions === undefined) return undefined
  const { start, end } = range.span
  const isOneKey = end !== undefined && equalBytes(end, keyAfter(start))
  return isOneKey ? [groupOfPartition(partitionOf(start, partitions))] : groupsOf(range, partitions)
}

/** Also sets the reservation of `output` to what the result holds. */
function encodePage(page: Page, format: PageFormat, output: ResponseOutput): Buffer | Readable {
  const isStreamed = page.entries.some(({ value }) => value.length > STREAMED_VALUE_BYTES_MIN)
  const entries: unknown[] = []
  let bytes = ENVELOPE_BYTES
  let remaining: KeySpan | undefined = page.rest
  // A value is a view of the reply that it came in, and keeps all of that in memory.
  const replies = new Set<ArrayBufferLike>()
  for (const entry of page.entries) {
    const json = jsonEntry(entry, format, isStreamed ? (value) => value : jsonBytes)
    const text = isStreamed ? undefined : JSON.stringify(json)
    bytes += (text === undefined ? jsonSizeOf(json) : Buffer.byteLength(text)) + 1
    if (bytes > PAGE_BYTES_MAX && entries.length > 0) {
      const { key } = entry
      // The next page begins at `key`. A forward cursor uses `start`, and a reverse cursor `end`.
      remaining = { start: key, end: keyAfter(key) }
      break
    }
    entries.push(text ?? json)
    if (isStreamed) replies.add(entry.value.buffer)
  }
  const cursor = remaining === undefined ? undefined : encodeCursor(remaining, format.reverse)
  if (isStreamed) {
    output.resize([...replies].reduce((sum, { byteLength }) => sum + byteLength, 0))
    return jsonStream(cursor === undefined ? { entries } : { entries, cursor })
  }
  const cursorField = cursor === undefined ? '' : `,"cursor":"${cursor}"`
  const body = Buffer.from(`{"entries":[${entries.join(',')}]${cursorField}}`)
  output.resize(body.length)
  return body
}

function jsonEntry(
  entry: ScanEntry,
  { keysOnly, encoding }: PageFormat,
  encode: (value: Uint8Array) => unknown
): object {
  const { key, value, revision, expiresInMs, isLeased } = entry
  const name = encoding === undefined ? jsonBytes(key) : Buffer.from(key).toString('base64url')
  return {
    key: name,
    ...(!keysOnly && { value: encode(value) }),
    revision,
    ...(expiresInMs !== undefined && { expiresIn: expiresInMs }),
    ...(isLeased && { leased: true })
  }
}
