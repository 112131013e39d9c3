import { sometimes } from '../platform/code-probe.ts'
import { compareBytes, equalBytes } from '../protocol/bytes.ts'
import { bothLapses, decodeRead, type Lapse } from '../protocol/read.ts'
import type { Consistency } from '../protocol/request.ts'
import {
  behindKey,
  encodeScanPage,
  type KeySpan,
  type ScanEntry,
  type ScanRequest
} from '../protocol/scan.ts'
import type { AnchoredTransaction } from '../protocol/transaction.ts'
import type { Index } from '../raft/types.ts'
import type { HeldKey } from '../state/intents.ts'
import { decodeRecord, withoutValue } from '../state/keys.ts'
import { dataKeyOf, dataSpan, keyText, nameOf } from '../state/row-keys.ts'
import type { CutPage } from '../storage/range-read.ts'
import type { Overlay } from '../storage/write-back-cache.ts'
import { type Answered, type Asker, ok } from './commands.ts'
import { elsewhere } from './follower-reads.ts'
import type { Replica } from './replica.ts'
import type { ReplicaHost } from './replica-host.ts'

/** A page that somebody asked for. */
export interface Scan {
  readonly replica: Replica
  readonly request: ScanRequest
  readonly consistency: Consistency
  /** With `session`: the index that must be applied. */
  readonly index: Index
  readonly asker: Asker
}

/**
 * Pages that are read from the store at once take up to 1 MiB of memory each, and keep others from
 * its threads: four large ones, or sixteen of which each is over before a thread has changed.
 */
const READING_MAX = 16
const LARGE_PAGE = 4
/** Entries of a small page: where there are many groups, each is called for a few. */
const SMALL_ENTRIES_MAX = 64
const NO_KEYS: CutPage = { entries: [], next: undefined }
/** Transactions that one page asks about. */
const ASKED_MAX = 64

/**
 * Answers scans of the replicas of a node, a page at a time. All of a page stood in its group at
 * one moment; where that cannot be told of a key, a page ends before it, and the next one, which
 * begins with it, is a read of that key alone.
 */
export class Scans {
  readonly #host: ReplicaHost
  readonly #overlay: Overlay
  readonly #fatal: (fault: Error) => void
  #waiting: Scan[] = []
  #reading = 0

  constructor(host: ReplicaHost, overlay: Overlay, fatal: (fault: Error) => void) {
    this.#host = host
    this.#overlay = overlay
    this.#fatal = fatal
  }

  /** Pages that wait to be read. */
  get waiting(): number {
    return this.#waiting.length
  }

  answer(scan: Scan): void {
    const { replica, consistency, index, asker } = scan
    if (consistency === 'strong') {
      this.#host.read(replica, {
        run: () => this.#enter(scan),
        fail: () => asker.respond(replica.notLeader()),
        isOver: (now) => asker.isOver(now)
      })
    } else if (consistency === 'session') {
      this.#host.nearReads.asFarAs({ replica, index, asker, answer: () => this.#enter(scan) })
    } else this.#enter(scan)
  }

  /** From here on any state of the replica is as good, and later ones better. */
  #enter(scan: Scan): void {
    if (this.#reading < READING_MAX || isEmpty(scan)) {
      this.#read(scan)
      return
    }
    sometimes('partition: a scan waits for others')
    this.#waiting.push(scan)
  }

  #next(cost: number): void {
    this.#reading -= cost
    const now = this.#host.clock.monotonic()
    while (this.#reading < READING_MAX) {
      const scan = this.#waiting.shift()
      if (scan === undefined) return
      if (!scan.asker.isOver(now)) this.#read(scan)
    }
  }

  #read(scan: Scan): void {
    const { replica, request, consistency, asker } = scan
    if (!replica.isReadable) {
      asker.respond(elsewhere(replica))
      return
    }
    const moment = momentOf(scan)
    const cutAt = this.#host.clock.monotonic()
    const ageMs = consistency === 'eventual' ? this.#ageMs(replica, moment) : 0
    const told = { moment, cutAt, ageMs }
    if (isEmpty(scan)) {
      this.#answerFrom(NO_KEYS, scan, told)
      return
    }
    const cost = request.entriesMax > SMALL_ENTRIES_MAX ? LARGE_PAGE : 1
    this.#reading += cost
    const [gte, lt] = dataSpan(request)
    const range = { gte, lt, reverse: request.reverse }
    const brief = request.keysOnly ? { brief: withoutValue } : {}
    const wanted = { range, limit: request.entriesMax, ...brief }
    this.#overlay.cut(replica.group, wanted, (fault, cut) => {
      if (this.#host.isStopped) return
      if (fault !== undefined) {
        this.#fatal(fault)
        return
      }
      if (this.#host.get(replica.group) !== replica) {
        // Its state may have been dropped while it was read.
        sometimes('partition: a replica goes while it is scanned')
        asker.respond(elsewhere(replica))
        this.#next(cost)
        return
      }
      this.#answerFrom(cut, scan, told)
      this.#next(cost)
    })
  }

  #answerFrom(
    cut: CutPage,
    scan: Scan,
    { moment, cutAt, ageMs }: { moment: Moment; cutAt: number; ageMs: number }
  ): void {
    const { request, consistency, asker } = scan
    const seen = seenIn(cut, request, { moment, consistency })
    if (consistency === 'eventual') {
      const waitMs = ageMs + Math.ceil(this.#host.clock.monotonic() - cutAt)
      const known = Math.min(waitMs, Number.MAX_SAFE_INTEGER)
      asker.respond({ ...answerOf(moment, seen), waitMs: known })
    } else this.#judge(scan, moment, seen)
  }

  #ageMs(replica: Replica, { held }: Moment): number {
    const { nearReads } = this.#host
    const intents = held.flatMap(({ intent }) => intent ?? [])
    const passed = intents.map(({ part }) => nearReads.sinceMs(part.time))
    return Math.max(nearReads.ageMs(replica), ...passed)
  }

  /** What keys are that transactions will change if they commit, the state does not tell. */
  #judge(scan: Scan, moment: Moment, seen: SeenPage): void {
    const { request, consistency } = scan
    const span = spanUpTo(seen.next, request)
    const met = moment.held
      .filter(({ key, intent }) => intent !== undefined && isWithin(key, span))
      .sort((a, b) => (request.reverse ? -1 : 1) * compareBytes(a.key, b.key))
    const [first] = met
    if (first === undefined) this.#tell(scan, moment, seen)
    else if (consistency === 'session') {
      this.#tell(scan, moment, cutBefore(seen, first.key, request))
    } else {
      this.#ask(met, (open) => {
        if (open === undefined) this.#tell(scan, moment, seen)
        else {
          sometimes('partition: a scan stops before an intent')
          this.#tell(scan, moment, cutBefore(seen, open.key, request))
        }
      })
    }
  }

  /**
   * Calls `hear` with the first of `met` whose transaction was not sure to be undecided, or
   * aborted, after this call; undefined: none. Those were undecided, too, when the page was read:
   * without them it shows that moment. One that is committed now may have been by then, or not.
   */
  #ask(met: readonly HeldKey[], hear: (open: HeldKey | undefined) => void): void {
    const asked = new Map<string, AnchoredTransaction>()
    for (const { intent } of met) {
      const ref = intent?.part.ref
      if (ref !== undefined && asked.size < ASKED_MAX) asked.set(nameOf(ref), ref)
    }
    const passed = new Set<string>()
    let left = asked.size
    for (const [name, ref] of asked) {
      this.#host.inquiries.ask(ref, (fate) => {
        if (fate === 'pending' || fate === 'aborted') passed.add(name)
        if (--left > 0) return
        hear(met.find(({ intent }) => intent !== undefined && !passed.has(nameOf(intent.part.ref))))
      })
    }
  }

  #tell(scan: Scan, moment: Moment, seen: SeenPage): void {
    const { asker, request } = scan
    if (seen.next !== undefined && isStuck(seen.next, request)) this.#readOne(scan)
    else asker.respond(answerOf(moment, seen))
  }

  /** The first key of the span by itself, which may have to wait for what is said of it. */
  #readOne({ replica, request, asker }: Scan): void {
    if (!replica.isLeader) {
      asker.respond(elsewhere(replica))
      return
    }
    sometimes('partition: a scan reads one key alone')
    const { reverse, start, end } = request
    // In reverse the span ends right behind the key.
    const key = reverse ? (end?.subarray(0, -1) ?? start) : start
    this.#host.readStrong(replica, key, {
      respond: (answer) => asker.respond(pageOfOne(answer, key, request)),
      isOver: (now) => asker.isOver(now)
    })
  }
}

/** Its group holds no key: the store has nothing to say. With many partitions most may be so. */
function isEmpty({ replica }: Scan): boolean {
  return replica.state.keyCount === 0
}

function momentOf({ replica, request, consistency }: Scan): Moment {
  const { state, time } = replica
  const { transactions } = state
  const held = transactions.holdsAny ? transactions.heldIn(request) : []
  const now = consistency === 'strong' ? time.now() : time.look()
  return { applied: state.applied.index, time: state.time, now, held }
}

function answerOf({ applied }: Moment, page: SeenPage): Answered {
  return ok(applied, encodeScanPage(page))
}

/** The answer to a read of `key` alone, as a page. */
function pageOfOne(answer: Answered, key: Uint8Array, request: ScanRequest): Answered {
  if (answer.outcome !== 'ok') return answer
  const { record, lapse } = decodeRead(answer.body)
  const value = request.keysOnly ? new Uint8Array(0) : (record?.value ?? new Uint8Array(0))
  const entries: readonly ScanEntry[] = record === undefined ? [] : [{ ...record, key, value }]
  const page = { entries, next: boundBehind(key, request), lapse }
  return { ...answer, body: encodeScanPage(page) }
}

/** A page as far as one moment of the state alone tells. */
export interface SeenPage {
  readonly entries: readonly ScanEntry[]
  readonly next: Uint8Array | undefined
  readonly lapse: Lapse | undefined
}

/** What was true of the group when its keys were read. */
export interface Moment {
  readonly applied: Index
  /** Of the state. */
  readonly time: number
  /** By the clock of the replica. */
  readonly now: number
  readonly held: readonly HeldKey[]
}

/** Beside keys and values, about what an entry takes. */
const ENTRY_BYTES = 16

/**
 * What of `cut` is shown at `moment`. It ends before a key whose time is over by the clock alone:
 * until an entry says so, only a read of that key alone can tell. An `eventual` one passes it over.
 */
export function seenIn(
  cut: CutPage,
  request: ScanRequest,
  { moment, consistency }: { readonly moment: Moment; readonly consistency: Consistency }
): SeenPage {
  const { entriesMax, bytesMax, keysOnly } = request
  const held = new Map(moment.held.map((one) => [keyText(one.key), one]))
  const entries: ScanEntry[] = []
  let lapse: Lapse | undefined
  let bytes = 0
  for (const [at, stored] of cut.entries) {
    const key = dataKeyOf(at)
    const { value, revision, expiresAt, attributes } = decodeRecord(stored)
    if (expiresAt !== undefined) {
      const since = held.size === 0 ? undefined : held.get(keyText(key))?.since
      if ((since ?? moment.time) >= expiresAt) continue
      if (moment.now >= expiresAt) {
        if (consistency !== 'eventual') return { entries, next: boundAt(key, request), lapse }
        lapse = bothLapses(lapse, { revision, expiresAt })
        continue
      }
    }
    const shown = keysOnly ? NO_VALUE : value
    bytes += key.length + shown.length + ENTRY_BYTES
    const isFull = entries.length >= entriesMax || (entries.length > 0 && bytes > bytesMax)
    if (isFull) return { entries, next: boundAt(key, request), lapse }
    const entry = { key, value: shown, revision }
    if (expiresAt === undefined && attributes === undefined) entries.push(entry)
    else {
      const expiry =
        expiresAt === undefined ? {} : { expiresInMs: expiresAt - moment.now, expiresAt }
      const more = attributes === undefined ? {} : { attributes }
      entries.push({ ...entry, ...expiry, ...more })
    }
  }
  const next = cut.next === undefined ? undefined : dataKeyOf(cut.next)
  return { entries, next: restFrom(next, request), lapse }
}

const NO_VALUE = new Uint8Array(0)

/** Where to go on if `key` was not looked at. */
export function boundAt(key: Uint8Array, { reverse }: ScanRequest): Uint8Array {
  return reverse ? behindKey(key) : key
}

/** Where to go on if `key` was the last that was looked at. */
export function boundBehind(key: Uint8Array, request: ScanRequest): Uint8Array | undefined {
  return restFrom(request.reverse ? key : behindKey(key), request)
}

/** Undefined: nothing of the span is left there. */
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

/** What of the span of `request` was looked at by a page that goes on at `next`. */
export function spanUpTo(
  next: Uint8Array | undefined,
  { start, end, reverse }: ScanRequest
): KeySpan {
  if (next === undefined) return { start, end }
  return reverse ? { start: next, end } : { start, end: next }
}

export function isWithin(key: Uint8Array, { start, end }: KeySpan): boolean {
  return compareBytes(key, start) >= 0 && (end === undefined || compareBytes(key, end) < 0)
}

/** Whether a page that goes on at `next` has looked at nothing at all. */
export function isStuck(next: Uint8Array | undefined, request: ScanRequest): boolean {
  const bound = request.reverse ? request.end : request.start
  return next !== undefined && bound !== undefined && equalBytes(next, bound)
}

/** `page` without `key` and all after it. */
export function cutBefore(page: SeenPage, key: Uint8Array, request: ScanRequest): SeenPage {
  const next = boundAt(key, request)
  const span = spanUpTo(next, request)
  return { ...page, entries: page.entries.filter((entry) => isWithin(entry.key, span)), next }
}
