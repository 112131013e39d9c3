import { Buffer } from 'node:buffer'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { groupsOf, type KeyRange } from '../../client/arguments.ts'
import { deleteRange } from '../../operations/delete-range.ts'
import { type MergedPage, PAGES_IN_FLIGHT_MAX, scanPage } from '../../operations/scan.ts'
import type { Cancel, Clock, Timers } from '../../platform/clock.ts'
import { realClock, realTimers } from '../../platform/system.ts'
import { failure } from '../../protocol/errors.ts'
import type { GroupId } from '../../protocol/ids.ts'
import { TIMEOUT_MS_DEFAULT } from '../../protocol/limits.ts'
import { isKnownExpired } from '../../protocol/read.ts'
import { type KeySpan, keyAfter, type ScanEntry } from '../../protocol/scan.ts'
import { PAGE_ENTRIES_DEFAULT } from '../api/scans.ts'
import { API } from '../api/table.ts'
import type { Calls } from '../backend.ts'
import { onceOf, repeatableBy } from '../idempotency.ts'
import { jsonBytes } from '../json-bytes.ts'
import { cursorOf, rangeOf, spanFrom } from '../ranges.ts'
import { reader } from '../request.ts'
import { beginSession, fail, raiseSession, runFor } from '../response.ts'
import { scanInSession } from '../session-token.ts'
import { answerChange, type Change } from '../stored-responses.ts'
import { traceOf } from '../tracing.ts'
import { BadRequest } from '../url-keys.ts'

/** Of the JSON of a page; the first entry always fits. */
const PAGE_BYTES_MAX = 4 * 1024 * 1024
/** For brackets and the cursor. */
const FRAME_BYTES = 8 * 1024

const READ = { scan: reader(API.scan), deleteRange: reader(API.deleteRange) } as const
const BUSY = failure('overloaded', 'other scans of all partitions took the time of this one')
const NO_MAP = failure('unavailable', 'this node belongs to no cluster yet')

/** A page of one group takes a node a part of a millisecond, and more while it has other work. */
const GROUP_MS = 5

/** Unless the caller says how long a scan of so many groups may take. */
function timeoutFor(groups: number): number {
  return Math.max(TIMEOUT_MS_DEFAULT, groups * GROUP_MS)
}

type Encoding = 'base64url' | undefined
type Page = Extract<MergedPage, { readonly ok: true }>

interface Shown {
  readonly reverse: boolean
  readonly keysOnly: boolean
  readonly encoding: Encoding
}

/** `/v1/kv` without a key. */
export class ScanRoutes {
  readonly #calls: () => Calls
  readonly #slots = new ScanSlots(realClock, realTimers)

  constructor(calls: () => Calls) {
    this.#calls = calls
  }

  read(request: FastifyRequest, reply: FastifyReply): void {
    const { query } = READ.scan(request)
    const { encoding, cursor = '', keysOnly = false, reverse = false } = query
    const { consistency = 'strong', limit = PAGE_ENTRIES_DEFAULT } = query
    const whole = rangeOf(query, encoding)
    const span = cursor === '' ? whole.span : spanFrom(whole.span, cursor, reverse)
    const seen = beginSession(reply, this.#calls())
    const groups = this.#groups({ ...whole, span })
    if (groups === undefined) {
      fail(reply, NO_MAP)
      return
    }
    const isSession = consistency === 'session'
    const { how, observedExpiry } = isSession
      ? scanInSession(seen.state, groups)
      : { how: { consistency }, observedExpiry: undefined }
    const scan = { groups, span, reverse, keysOnly, limit, ...how }
    const { timeout = timeoutFor(groups.length) } = query
    const options = { timeoutMs: timeout, trace: traceOf(request) }
    runFor<MergedPage>(
      reply,
      (end) => this.#scan(scan, options, end),
      (page) => {
        if (!page.ok) {
          fail(reply, page.failure)
          return
        }
        const isEventual = consistency === 'eventual'
        raiseSession(reply, seen, page.groups, isEventual)
        if (isEventual) {
          reply.header('keymesh-staleness-ms', String(page.stalenessMs))
        }
        const entries = page.entries.filter(
          (one) => observedExpiry === undefined || !isKnownExpired(one, observedExpiry)
        )
        const body = jsonOf({ ...page, entries }, { reverse, keysOnly, encoding })
        reply.type('application/json; charset=utf-8').send(body)
      }
    )
  }

  delete(request: FastifyRequest, reply: FastifyReply): void {
    const { query, headers, timeoutMs } = READ.deleteRange(request)
    const { prefix = '', encoding } = query
    // A variable that is not set must not cost everything.
    if (prefix === '') throw new BadRequest('prefix is missing or empty: name what to delete')
    const calls = this.#calls()
    const repeatable = repeatableBy(request, headers, () => calls.time())
    const { span, ...where } = rangeOf({ prefix }, encoding)
    const groups = this.#groups({ ...where, span })
    if (groups === undefined) {
      fail(reply, NO_MAP)
      return
    }
    const options = { timeoutMs, trace: traceOf(request) }
    const idempotency = onceOf(repeatable, 'deleteRange', span.start, {})
    const make: Change['make'] = (end) =>
      deleteRange(this.#shell(), { groups, span }, options, (outcome) => {
        const { deleted } = outcome
        end(outcome.ok ? { ...outcome, body: { deleted } } : outcome)
      })
    answerChange(reply, calls, { idempotency, make }, options)
  }

  #scan(
    scan: Parameters<typeof scanPage>[1],
    options: Parameters<typeof scanPage>[2],
    end: (page: MergedPage) => void
  ): Cancel {
    if (scan.groups.length <= PAGES_IN_FLIGHT_MAX)
      return scanPage(this.#shell(), scan, options, end)
    return this.#slots.take(
      options.timeoutMs,
      (timeoutMs, done) =>
        scanPage(this.#shell(), scan, { ...options, timeoutMs }, (page) => {
          done()
          end(page)
        }),
      () => end({ ok: false, failure: BUSY })
    )
  }

  #shell() {
    const calls = this.#calls()
    return { call: calls.call.bind(calls), clock: realClock, timers: realTimers }
  }

  #groups(spanned: KeyRange): readonly GroupId[] | undefined {
    const partitions = this.#calls().view()?.map.settings.partitions
    return partitions === undefined ? undefined : groupsOf(spanned, partitions)
  }
}

/** As many of its entries as fit. */
function jsonOf({ entries, rest }: Page, shown: Shown): Buffer {
  const texts: string[] = []
  let bytes = FRAME_BYTES
  let left: KeySpan | undefined = rest
  for (const entry of entries) {
    const text = JSON.stringify(jsonEntry(entry, shown))
    bytes += Buffer.byteLength(text) + 1
    if (bytes > PAGE_BYTES_MAX && texts.length > 0) {
      const { key } = entry
      // Of what is left only the bound is told.
      left = { start: key, end: keyAfter(key) }
      break
    }
    texts.push(text)
  }
  const more = left === undefined ? '' : `,"cursor":"${cursorOf(left, shown.reverse)}"`
  return Buffer.from(`{"entries":[${texts.join(',')}]${more}}`)
}

function jsonEntry(entry: ScanEntry, { keysOnly, encoding }: Shown): object {
  const { key, value, revision, expiresInMs } = entry
  const name = encoding === undefined ? jsonBytes(key) : Buffer.from(key).toString('base64url')
  return {
    key: name,
    ...(keysOnly ? {} : { value: jsonBytes(value) }),
    revision,
    ...(expiresInMs === undefined ? {} : { expiresIn: expiresInMs })
  }
}

/**
 * Wide scans that read at the same time. One calls for as many pages as a node always takes: those
 * of another would be refused, and wait before they are called for again, while the node is idle.
 */
const ACTIVE_MAX = 1

/** Reads within `timeoutMs` and then calls `done`, once. The result gives it up. */
export type Start = (timeoutMs: number, done: () => void) => Cancel

/**
 * Scans over so many groups that one of them is the work of seconds read one after the other, first
 * come, first served. All at once each would take as long as all together, and none would end
 * before its timeout.
 */
export class ScanSlots {
  readonly #clock: Clock
  readonly #timers: Timers
  readonly #queue = new Set<() => void>()
  #active = 0

  constructor(clock: Clock, timers: Timers) {
    this.#clock = clock
    this.#timers = timers
  }

  /**
   * Calls `start` as soon as there is a slot, with what is left of `timeoutMs`; or `late`, if there
   * is none in that time. The result gives up what is queued or was started.
   */
  take(timeoutMs: number, start: Start, late: () => void): Cancel {
    const deadline = this.#clock.monotonic() + timeoutMs
    let cancel: Cancel
    const begin = (): void => {
      cancel()
      this.#active++
      let isOver = false
      cancel = start(Math.max(1, deadline - this.#clock.monotonic()), () => {
        if (isOver) return
        isOver = true
        this.#active--
        this.#next()
      })
    }
    const stopTimer = this.#timers.after(timeoutMs, () => {
      this.#queue.delete(begin)
      late()
    })
    cancel = () => {
      stopTimer()
      this.#queue.delete(begin)
    }
    this.#queue.add(begin)
    this.#next()
    return () => cancel()
  }

  #next(): void {
    for (const begin of this.#queue) {
      if (this.#active >= ACTIVE_MAX) return
      this.#queue.delete(begin)
      begin()
    }
  }
}
