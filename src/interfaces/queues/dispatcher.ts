import { concatBytes, latin1Bytes, startsWith, utf8 } from '../../base/protocol/bytes.ts'
import type { Failure } from '../../base/protocol/errors.ts'
import type { KeyChange } from '../../base/protocol/keys/record.ts'
import { JOB_IDS, JOB_KEYS, JOB_POLL_MS } from '../../base/protocol/queue/jobs.ts'
import { type ScanRequest, spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import type { OnOutcome } from '../../client/routing/calls/types.ts'
import { ok, type Responder, rejected } from '../../core/replication/replies.ts'
import type { LinkTimes } from '../../core/replication/time/link-times.ts'
import { SEALED } from '../../core/replication/writes/refusals.ts'
import { changedKey } from '../../core/state/keys/keys.ts'
import { keyText } from '../../core/state/rows/row-keys.ts'
import type { StateMachine } from '../../core/state/state-machine.ts'

/** A job that its worker has not locked within this time is offered to another. */
const OFFER_MS = 1_000
/** The ids that are kept ready. Further ones are found by a later scan. */
const READY_BYTES_MAX = 32 * 1024
const PAGE = { reverse: false, keysOnly: true, entriesMax: 256, bytesMax: 32 * 1024 } as const
/** As many as a partition has locks. */
const OFFERS_MAX = 20_000

export interface DispatcherDeps {
  readonly state: Pick<StateMachine, 'locks' | 'applied' | 'barriers'>
  readonly links: Pick<LinkTimes, 'slowdown'>
  exists(key: Uint8Array): boolean
  /** Reads a page with strong consistency. */
  scan(request: ScanRequest, done: OnOutcome<'scan'>): void
  /** Called for the first of consecutive failures. */
  onScanFailure(failure: Failure): void
  /** Asks for a call of `dispatch` at the end of this turn. */
  wake(): void
}

interface Poll {
  readonly responder: Responder
  readonly countMax: number
  readonly until: number
}

/**
 * Tells the workers of one queue which jobs to take, so that they do not all compete for the first.
 * Its answers are only hints: a job belongs to the worker that holds its lock.
 *
 * It scans the queue once, and follows the changes behind its cursor. So a claim costs the same
 * however many jobs are running, delayed or deleted. Ids are kept as `keyText`.
 *
 * Invariant: a job is ready, offered, delayed, or at or after the start of a scan to come.
 */
export class Dispatcher {
  readonly #deps: DispatcherDeps
  readonly #pendingPrefix: Uint8Array
  readonly #delayPrefix: Uint8Array
  readonly #polls = new Set<Poll>()
  readonly #ready = new Set<string>()
  #readyBytes = 0
  /** The jobs that are offered or locked, with the time until which they count as taken anyway. */
  readonly #offers = new Map<string, number>()
  /** Where the next scan starts, or undefined if none is needed. */
  #cursor: string | undefined = ''
  /** Where the running scan has started. */
  #scanStart: string | undefined
  /** Set if the latest scan has failed, so that the queue may only seem to be empty. */
  #scanFailure: Failure | undefined

  constructor(prefix: Uint8Array, deps: DispatcherDeps) {
    this.#deps = deps
    this.#pendingPrefix = concatBytes([prefix, utf8(JOB_KEYS.pending)])
    this.#delayPrefix = concatBytes([prefix, utf8(JOB_KEYS.delay)])
  }

  get pollCount(): number {
    return this.#polls.size
  }

  /** Throws StateDamaged. */
  poll(countMax: number, responder: Responder, now: number): void {
    // A worker of a standby would try to lock one job after another, without a pause.
    if (this.#deps.state.barriers.isSealed) return responder.respond(SEALED)
    this.#polls.add({ responder, countMax, until: now + JOB_POLL_MS })
    this.dispatch(now)
  }

  /** Called while an entry is applied. */
  onChange(change: KeyChange): void {
    const key = changedKey(change)
    const isJob = startsWith(key, this.#pendingPrefix)
    if (!isJob && !startsWith(key, this.#delayPrefix)) return
    const id = keyText(key.subarray((isJob ? this.#pendingPrefix : this.#delayPrefix).length))
    this.#offers.delete(id)
    const isCandidate = isJob === (change.record !== undefined)
    if (!isCandidate) return
    this.#consider(id)
    if (this.#polls.size > 0) this.#deps.wake()
  }

  /** Takes back the jobs that are no longer locked, and ends old polls. Throws StateDamaged. */
  tick(now: number): void {
    for (const [id, until] of this.#offers) {
      if (this.#isLocked(id)) this.#offers.set(id, 0)
      else if (now >= until) {
        this.#offers.delete(id)
        this.#consider(id)
      }
    }
    for (const poll of this.#polls) {
      if (poll.responder.isExpired(now) || now >= poll.until) this.#answer(poll, [])
    }
    this.dispatch(now)
  }

  /** Answers the polls in order, as far as there are jobs. Throws StateDamaged. */
  dispatch(now: number): void {
    for (const poll of this.#polls) {
      const isOver = poll.responder.isExpired(now)
      const ids = isOver ? [] : this.#offer(poll.countMax, now)
      if (isOver || ids.length > 0) this.#answer(poll, ids)
      else if (this.#scanFailure === undefined) break
      else this.#reject(poll, this.#scanFailure)
    }
    if (this.#readyBytes < READY_BYTES_MAX / 4) this.#scan()
  }

  /** Answers with no jobs, after which a worker looks for the leader. A rejected poll would not. */
  close(): void {
    for (const poll of this.#polls) this.#answer(poll, [])
  }

  #answer(poll: Poll, ids: readonly string[]): void {
    this.#polls.delete(poll)
    poll.responder.respond(ok(this.#deps.state.applied.index, JOB_IDS.encode(ids.map(latin1Bytes))))
  }

  #reject(poll: Poll, { message }: Failure): void {
    this.#polls.delete(poll)
    poll.responder.respond(rejected('unavailable', `the leader cannot read the queue: ${message}`))
  }

  #offer(countMax: number, now: number): readonly string[] {
    const ids: string[] = []
    for (const id of this.#ready) {
      if (ids.length === countMax || this.#offers.size >= OFFERS_MAX) break
      this.#ready.delete(id)
      this.#readyBytes -= id.length + 1
      if (this.#offers.has(id) || !this.#isDue(id)) continue
      this.#offers.set(id, now + OFFER_MS * this.#deps.links.slowdown)
      if (!this.#isLocked(id)) ids.push(id)
    }
    return ids
  }

  #consider(id: string): void {
    if (this.#cursor !== undefined && id >= this.#cursor) return
    // The running scan may miss the job, but the job should not overtake those that it finds.
    const isAhead = this.#scanStart !== undefined && id >= this.#scanStart
    if (isAhead || this.#readyBytes >= READY_BYTES_MAX) this.#cursor = id
    else this.#addReady(id)
  }

  #addReady(id: string): void {
    if (!this.#ready.has(id)) this.#readyBytes += id.length + 1
    this.#ready.add(id)
  }

  #scan(): void {
    const start = this.#cursor
    if (start === undefined || this.#scanStart !== undefined) return
    this.#scanStart = start
    this.#cursor = undefined
    const prefix = this.#pendingPrefix
    const idOf = (key: Uint8Array): string => keyText(key.subarray(prefix.length))
    const span = { ...spanOfPrefix(prefix), start: keyOf(prefix, start) }
    this.#deps.scan({ ...span, ...PAGE }, (read) => {
      const page = read.ok ? read.page : undefined
      if (!read.ok && this.#scanFailure === undefined) this.#deps.onScanFailure(read.failure)
      this.#scanFailure = read.ok ? undefined : read.failure
      this.#scanStart = undefined
      for (const { key } of page?.entries ?? []) this.#addReady(idOf(key))
      const next = page === undefined ? start : page.next && idOf(page.next)
      if (next !== undefined && (this.#cursor === undefined || next < this.#cursor))
        this.#cursor = next
      // After a failure, the next tick or poll tries again.
      if (page !== undefined) this.#deps.wake()
    })
  }

  #isDue(id: string): boolean {
    const exists = (prefix: Uint8Array) => this.#deps.exists(keyOf(prefix, id))
    return !exists(this.#delayPrefix) && exists(this.#pendingPrefix)
  }

  #isLocked(id: string): boolean {
    return this.#deps.state.locks.hasHolders({
      isInternal: false,
      key: keyOf(this.#pendingPrefix, id)
    })
  }
}

const keyOf = (prefix: Uint8Array, id: string): Uint8Array => concatBytes([prefix, latin1Bytes(id)])
