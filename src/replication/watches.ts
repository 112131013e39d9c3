import type { Clock } from '../platform/clock.ts'
import { sometimes } from '../platform/code-probe.ts'
import { Malformed } from '../protocol/bytes.ts'
import type { GroupId } from '../protocol/ids.ts'
import type { KeySpan } from '../protocol/scan.ts'
import {
  decodeWatchQuestion,
  encodeWatchAnswer,
  isWithin,
  type WatchedChange,
  type WatchPage,
  type WatchPlace,
  type WatchQuestion
} from '../protocol/watch.ts'
import { changedKey, changedRecord, type KeyChange } from '../state/keys.ts'
import type { StateMachine } from '../state/state-machine.ts'
import { type Asker, ok, rejected } from './commands.ts'
import type { Replica } from './replica.ts'

export interface WatchesOptions {
  readonly clock: Clock
  readonly limits: HistoryLimits
  readonly get: (group: GroupId) => Replica | undefined
}

/** What is known of one group of a question that waits. */
interface Place extends WatchPlace {
  /** Nothing in the range changed behind `after`, up to here. */
  upTo: number
}

/** A question without an answer: nothing changed in its range so far. */
interface Waiting {
  readonly question: WatchQuestion
  readonly asker: Asker
  readonly places: ReadonlyMap<GroupId, Place>
  readonly askedAt: number
  readonly until: number
}

interface Kept {
  readonly history: History
  /** Whose changes they are. */
  readonly state: StateMachine
  /** Its bytes, as they are part of the sum. */
  counted: number
}

const WAITING_MAX = 10_000
/** Groups that those who wait ask for. */
const PLACES_WAITING_MAX = 200_000
const HOLD_MS_MAX = 10_000
/** An answer ends where it is this large, even if more was asked for. */
const PAGE_BYTES_MAX = 256 * 1024
/** Changes that one question looks through at once: some milliseconds. */
const LOOKED_AT_MAX = 20_000
/** A replica that heard from no leader for so long may be the last to know. */
const STALE_MS = 5_000
/** When a node remembers too much, the group that has most gives this share of it. */
const GIVEN_SHARE = 1 / 8
const NONE: readonly WatchedChange[] = []
const LATER_MS = 500

/** How much of an answer there is. */
interface Budget {
  bytes: number
  looks: number
}

/** Tells those who ask what changed in the replicas of a node (docs/watch.md). */
export class Watches {
  /** Changes told, and questions refused because too little is remembered. */
  readonly counts = { told: 0, compacted: 0 }
  readonly #options: WatchesOptions
  readonly #kept = new Map<Replica, Kept>()
  /** In the order of `until`, as far as all hold for as long. */
  readonly #waiting = new Set<Waiting>()
  readonly #byGroup = new Map<GroupId, Set<Waiting>>()
  #placesWaiting = 0
  /** Of all histories. */
  #bytes = 0

  constructor(options: WatchesOptions) {
    this.#options = options
  }

  /** Questions that wait. */
  get waiting(): number {
    return this.#waiting.size
  }

  /** What all histories of the node hold. */
  get remembered(): { readonly changes: number; readonly bytes: number } {
    let changes = 0
    for (const { history } of this.#kept.values()) changes += history.count
    return { changes, bytes: this.#bytes }
  }

  /** From here on what `replica` applies is remembered. */
  opened(replica: Replica): void {
    const { state } = replica
    const history = new History(state.counter)
    state.listener = (change) => history.add(change)
    this.#bytes -= this.#kept.get(replica)?.counted ?? 0
    this.#kept.set(replica, { history, state, counted: 0 })
  }

  /** `replica` is here no more: who waits for it asks somebody else. */
  closed(replica: Replica): void {
    const kept = this.#kept.get(replica)
    if (kept === undefined) return
    kept.state.listener = undefined
    this.#bytes -= kept.counted
    this.#kept.delete(replica)
    for (const waiting of this.#byGroup.get(replica.group) ?? []) {
      this.#give(waiting, this.#pages(waiting.question))
    }
  }

  /** `replica` applied more, or has got another state. */
  applied(replica: Replica): void {
    const kept = this.#kept.get(replica)
    if (kept === undefined) return
    if (kept.state !== replica.state) {
      sometimes('partition: a history ends where a snapshot was put in')
      kept.state.listener = undefined
      this.opened(replica)
    }
    for (const waiting of this.#byGroup.get(replica.group) ?? []) this.#look(waiting, replica)
    const now = this.#kept.get(replica)
    if (now !== undefined) this.#shrink(now)
  }

  /** An encoded question. */
  hear(body: Uint8Array, asker: Asker): void {
    let question: WatchQuestion
    try {
      question = decodeWatchQuestion(body)
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      asker.respond(rejected('invalid_argument', error.message))
      return
    }
    this.ask(question, asker)
  }

  /** Answers at once if there is anything to tell, and else when there is, or its time is over. */
  ask(question: WatchQuestion, asker: Asker): void {
    const pages = this.#pages(question)
    if (question.holdMs === 0 || pages.some(isNews) || this.#isOnlyBeginning(question)) {
      this.#answer(asker, pages)
      return
    }
    const { length } = question.places
    if (this.#waiting.size >= WAITING_MAX || this.#placesWaiting + length > PLACES_WAITING_MAX) {
      const message = 'too many watches wait at this node. Ask another one, or later'
      asker.respond(rejected('overloaded', message, { waitMs: LATER_MS }))
      return
    }
    this.#wait(question, asker, pages)
  }

  /** Lets go of those whose time is over. Call it a few times a second; `now` is monotonic. */
  tick(now: number): void {
    for (const waiting of this.#waiting) {
      if (waiting.asker.isOver(now)) this.#leave(waiting)
      else if (now >= waiting.until) this.#give(waiting, this.#lastPages(waiting))
    }
  }

  /**
   * It is only asked whether it can be told how each group goes on. Where a replica has not come as
   * far yet as somebody says that he was told, it may be behind, or he was told of something else.
   */
  #isOnlyBeginning({ bytesMax, places }: WatchQuestion): boolean {
    if (bytesMax > 0) return false
    let isReached = true
    for (const { group, after } of places) {
      const replica = this.#options.get(group)
      if (replica === undefined || after <= replica.state.counter) continue
      isReached = false
      replica.freshness.wanted = true
    }
    return isReached
  }

  #wait(question: WatchQuestion, asker: Asker, pages: readonly WatchPage[]): void {
    const askedAt = this.#options.clock.monotonic()
    const places = new Map<GroupId, Place>()
    for (const [i, { group, after }] of question.places.entries()) {
      places.set(group, { group, after, upTo: pages[i]?.upTo ?? after })
    }
    const until = askedAt + Math.min(question.holdMs, HOLD_MS_MAX)
    const waiting = { question, asker, places, askedAt, until }
    this.#waiting.add(waiting)
    this.#placesWaiting += places.size
    for (const group of places.keys()) {
      const others = this.#byGroup.get(group)
      if (others === undefined) this.#byGroup.set(group, new Set([waiting]))
      else others.add(waiting)
    }
  }

  #leave(waiting: Waiting): void {
    this.#waiting.delete(waiting)
    this.#placesWaiting -= waiting.places.size
    for (const group of waiting.places.keys()) {
      const others = this.#byGroup.get(group)
      others?.delete(waiting)
      if (others?.size === 0) this.#byGroup.delete(group)
    }
  }

  /** Whether what `replica` applied since is of interest to who waits. */
  #look(waiting: Waiting, replica: Replica): void {
    const place = waiting.places.get(replica.group)
    if (place === undefined) return
    const { span, bytesMax } = waiting.question
    const budget = { bytes: Math.min(bytesMax, PAGE_BYTES_MAX), looks: LOOKED_AT_MAX }
    const page = this.#page({ group: place.group, after: place.upTo }, span, budget)
    if (!isNews(page)) {
      place.upTo = page.upTo
      if (this.#isOnlyBeginning(waiting.question)) this.#give(waiting, this.#lastPages(waiting))
      return
    }
    const others = this.#lastPages(waiting).filter(({ group }) => group !== replica.group)
    this.#give(waiting, [page, ...others])
  }

  /** Of those in whose range nothing has happened. */
  #lastPages({ places, askedAt }: Waiting): readonly WatchPage[] {
    const pages: WatchPage[] = []
    for (const { group, after, upTo } of places.values()) {
      const verdict = this.#isAhead(group, after, askedAt) ? 'ahead' : 'told'
      pages.push({ group, verdict, upTo, applied: 0, changes: NONE })
    }
    return pages
  }

  /** The state has all that was committed when `after` was shown here: it can be of none of it. */
  #isAhead(group: GroupId, after: number, askedAt: number): boolean {
    const replica = this.#options.get(group)
    if (replica === undefined || after <= replica.state.counter) return false
    return replica.freshness.currentAt(replica.state.applied.index) >= askedAt
  }

  #give(waiting: Waiting, pages: readonly WatchPage[]): void {
    this.#leave(waiting)
    this.#answer(waiting.asker, pages)
  }

  #answer(asker: Asker, pages: readonly WatchPage[]): void {
    let bytes = 64
    for (const { changes } of pages) {
      this.counts.told += changes.length
      bytes += 32
      for (const { key, value } of changes) bytes += key.length + (value?.length ?? 0) + 24
    }
    asker.respond(ok(0, encodeWatchAnswer(pages, bytes)))
  }

  /** Of each place, in their order; fewer if the answer is full before. */
  #pages({ span, bytesMax, places }: WatchQuestion): readonly WatchPage[] {
    const budget = { bytes: Math.min(bytesMax, PAGE_BYTES_MAX), looks: LOOKED_AT_MAX }
    const pages: WatchPage[] = []
    for (const place of places) {
      if (bytesMax > 0 && isSpent(budget)) break
      pages.push(this.#page(place, span, budget))
    }
    return pages
  }

  #page(place: WatchPlace, span: KeySpan, budget: Budget): WatchPage {
    const { group, after } = place
    const replica = this.#options.get(group)
    const kept = replica === undefined ? undefined : this.#kept.get(replica)
    const no = (verdict: WatchPage['verdict']): WatchPage => {
      return { group, verdict, upTo: after, applied: 0, changes: NONE }
    }
    if (replica === undefined || kept === undefined) return no('elsewhere')
    if (!replica.isReadable) return no('elsewhere')
    const { history, state } = kept
    // Also where it forgot: another may remember, and only wait for the same leader.
    if (this.#isStale(replica)) return no('stale')
    if (after < history.floor) {
      this.counts.compacted++
      return no('compacted')
    }
    // It is only asked whether it can be told.
    if (isSpent(budget)) return no('told')
    const upTo = Math.max(after, state.counter)
    const told = changesIn(history.after(after), { span, upTo, budget })
    const applied = told.changes.length === 0 ? 0 : state.applied.index
    return { group, verdict: 'told', applied, ...told }
  }

  #isStale({ freshness, state, raft }: Replica): boolean {
    const heardAt = freshness.currentAt(state.applied.index)
    const now = this.#options.clock.monotonic()
    if (now - heardAt <= STALE_MS) return false
    freshness.wanted = true
    const { status } = raft
    // Nobody else could have committed anything.
    return !(status.committedInTerm && raft.isQuorum(() => false))
  }

  #shrink(kept: Kept): void {
    const { historyBytesMax, nodeHistoryBytesMax } = this.#options.limits
    this.#cut(kept, historyBytesMax)
    if (this.#bytes <= nodeHistoryBytesMax) return
    // More than is needed, so that it is seldom.
    const enough = nodeHistoryBytesMax * (1 - GIVEN_SHARE)
    for (let before = 0; this.#bytes > enough && before !== this.#bytes; ) {
      before = this.#bytes
      // One that holds its last command and no more gives nothing.
      for (const one of [...this.#kept.values()].sort((a, b) => b.counted - a.counted)) {
        if (this.#bytes > enough) this.#cut(one, Math.floor(one.counted * (1 - GIVEN_SHARE)))
      }
    }
  }

  #cut(kept: Kept, bytesMax: number): void {
    const { history } = kept
    history.shrink(this.#options.limits.historyChangesMax, bytesMax)
    this.#bytes += history.bytes - kept.counted
    kept.counted = history.bytes
  }
}

function isSpent({ bytes, looks }: Budget): boolean {
  return bytes <= 0 || looks <= 0
}

/** Something to tell at once. */
function isNews({ verdict, changes }: WatchPage): boolean {
  return verdict !== 'told' || changes.length > 0
}

/** Whole commands, until `budget` is spent. */
function changesIn(
  remembered: Iterable<Remembered>,
  { span, upTo, budget }: { readonly span: KeySpan; readonly upTo: number; readonly budget: Budget }
): Pick<WatchPage, 'upTo' | 'changes'> {
  const changes: WatchedChange[] = []
  let last = 0
  for (const { change, place } of remembered) {
    if (change.position !== last && isSpent(budget)) {
      return { upTo: last, changes }
    }
    last = change.position
    budget.looks--
    const key = changedKey(change)
    if (!isWithin(key, span)) continue
    const told = toldOf(change, key, place)
    budget.bytes -= key.length + (told.value?.length ?? 0) + 16
    changes.push(told)
  }
  return { upTo, changes }
}

function toldOf(change: KeyChange, key: Uint8Array, place: number): WatchedChange {
  const { position, revision, expired } = change
  const record = changedRecord(change)
  const told = { position, place, key, revision, value: record?.value, expired }
  return record?.attributes === undefined ? told : { ...told, attributes: record.attributes }
}

export interface HistoryLimits {
  /** Of one group. */
  readonly historyChangesMax: number
  readonly historyBytesMax: number
  /** Of all groups of a node. */
  readonly nodeHistoryBytesMax: number
}

/** One change, and where it stands among those of its command. */
export interface Remembered {
  readonly change: KeyChange
  readonly place: number
}

/** What an entry takes beside the bytes of its key and record: four objects, by a heap snapshot. */
const ENTRY_BYTES = 290
/** The array is made anew once so many entries at its beginning are gone. */
const GONE_MIN = 1_024

/**
 * The last changes of one group as they were applied here, in memory: what watches are told. Those
 * of one command go together.
 */
export class History {
  /** Positions rise. Those before `#first` are gone. */
  #entries: (Remembered | undefined)[] = []
  #first = 0
  #bytes = 0
  /** All that changed behind it is here. */
  #floor: number

  /** `floor`: the position the state stands at. */
  constructor(floor: number) {
    this.#floor = floor
  }

  get floor(): number {
    return this.#floor
  }

  /** Changes held. */
  get count(): number {
    return this.#entries.length - this.#first
  }

  get bytes(): number {
    return this.#bytes
  }

  /** Requires: no position above that of `change` was added. */
  add(change: KeyChange): void {
    const last = this.#entries.at(-1)
    const place = last?.change.position === change.position ? last.place + 1 : 0
    this.#entries.push({ change, place })
    this.#bytes += bytesOf(change)
  }

  /** The latest change; 0: there is none. */
  get latest(): number {
    return this.#entries.at(-1)?.change.position ?? 0
  }

  /** Those behind `position`, oldest first. Requires: `position` >= `floor`. */
  *after(position: number): Iterable<Remembered> {
    for (let i = this.#find(position); i < this.#entries.length; i++) {
      yield this.#entries[i] as Remembered
    }
  }

  /** Forgets the oldest commands until no more than this is left, or only the last one is. */
  shrink(changesMax: number, bytesMax: number): void {
    while (this.count > changesMax || this.#bytes > bytesMax) {
      if (this.#entries[this.#first]?.change.position === this.latest) break
      this.#forget()
    }
    if (this.#first < GONE_MIN || this.#first * 2 < this.#entries.length) return
    this.#entries = this.#entries.slice(this.#first)
    this.#first = 0
  }

  /** The oldest command with all its changes. */
  #forget(): void {
    const { position } = (this.#entries[this.#first] as Remembered).change
    this.#floor = position
    for (;;) {
      const entry = this.#entries[this.#first]
      if (entry === undefined || entry.change.position !== position) return
      this.#bytes -= bytesOf(entry.change)
      this.#entries[this.#first++] = undefined
    }
  }

  /** The first entry behind `position`. */
  #find(position: number): number {
    let low = this.#first
    let high = this.#entries.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if ((this.#entries[middle] as Remembered).change.position > position) high = middle
      else low = middle + 1
    }
    return low
  }
}

function bytesOf({ at, record }: KeyChange): number {
  return ENTRY_BYTES + at.length + (record?.length ?? 0)
}
