import type { Cancel } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { WaitGroup } from '../../../base/platform/wait-group.ts'
import { equalBytes } from '../../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../../base/protocol/cluster-map.ts'
import { PREDECESSORS_SINCE } from '../../../base/protocol/command.ts'
import { CODES, type Failure, failure } from '../../../base/protocol/errors.ts'
import type { DataOperation } from '../../../base/protocol/key-operation.ts'
import { BURST_ADVICE, OUT_OF_ORDER, QUEUED_TOO_LONG } from '../../routing/calls/call.ts'
import { REMAINING_SHARE_MIN } from '../../routing/calls/deadlines.ts'
import { CONCURRENCY_MAX } from '../../routing/calls/lanes.ts'
import type { Ticket } from '../../routing/calls/session.ts'
import type { CallOrder, CallOutcome, EarlierWrite, OnOutcome } from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import { logOfKey } from '../transactions/consistent-get.ts'
import { runTransaction } from '../transactions/transaction.ts'
import {
  readsOf,
  type TransactionOutcome,
  type TransactionRequest,
  writesOf
} from '../transactions/transaction-steps.ts'
import { KeyChains, type Link } from './key-chains.ts'
import { type Refusal, refusalOf } from './refusals.ts'

/**
 * After this many aborted early attempts, a write waits until its predecessors have ended. One
 * abort also aborts all later writes of the key, so their work could otherwise grow quadratically.
 */
const EARLY_ATTEMPTS_MAX = 3
const FOLLOWERS_MAX = 100_000

const TOO_MANY = failure(
  'overloaded',
  `the limit of ${FOLLOWERS_MAX} writes that wait for earlier ones is reached. ${BURST_ADVICE}`
)
const CANCELLED = failure('unavailable', 'the call was cancelled')
const NONE: readonly never[] = []
const ORDERS_OF_CALLBACKS = new WeakMap<object, WriteOrder>()

type Work = DataOperation | TransactionRequest
type Outcome = CallOutcome<'mutate'> | TransactionOutcome

/** A put, delete, increment, touch or transaction, from its call to its outcome. */
class Write implements CallOrder {
  readonly order: WriteOrder
  readonly work: Work
  readonly timeoutMs: number
  readonly queues: boolean
  readonly done: (outcome: never) => void
  links: Link<Write> | undefined
  /** That of the attempt in flight, once it has been sent. */
  ticket: Ticket | undefined
  /** Cancels the attempt in flight. */
  stop: Cancel | undefined
  /** Only for a write that had predecessors when it was made. */
  follower: Follower | undefined
  /** How many followers had been made when its last attempt began. */
  followersBefore = 0

  constructor(order: WriteOrder, work: Work, limits: WriteLimits, done: Write['done']) {
    this.order = order
    this.work = work
    this.timeoutMs = limits.timeoutMs
    this.queues = limits.queues ?? false
    this.done = done
  }

  get hasSuccessors(): boolean {
    for (let link = this.links; link; link = link.sibling) if (link.next) return true
    return false
  }

  get predecessors(): readonly EarlierWrite[] {
    if (this.follower === undefined) return NONE
    const all: EarlierWrite[] = []
    for (let link = this.links; link; link = link.sibling)
      if (link.previous) all.push({ key: link.key, ticket: link.previous.owner.ticket })
    return all
  }

  onNumbered(ticket: Ticket): readonly EarlierWrite[] {
    const { predecessors, follower } = this
    this.ticket = ticket
    if (follower !== undefined) follower.named = predecessors
    return predecessors
  }

  onSent(): void {
    this.order.wakeSuccessors(this)
  }
}

/**
 * Why a write of `key` was refused. A follower that had been made by then, and that is next for the
 * key, can end as if it had run in the same instant. So a burst of calls for something that is sold
 * out needs no round trip for each.
 */
interface SharedRefusal {
  readonly refuse: Refusal
  /** The number of the last follower to which it applies. */
  readonly last: number
  readonly key: Uint8Array
}

interface Follower {
  readonly number: number
  readonly madeAt: number
  /** That of its last predecessor on one key. */
  refusal: SharedRefusal | undefined
  state: 'waiting' | 'running' | 'cancelled' | 'ended'
  earlyAttempts: number
  /** The predecessors that its last attempt has named. */
  named: readonly EarlierWrite[]
  stopTimer: Cancel | undefined
}

interface WriteLimits {
  readonly timeoutMs: number
  /** See `RequestOptions`. A transaction always queues. */
  readonly queues?: boolean
}

/**
 * Makes the writes of one client to each key take effect in the order in which they were made.
 *
 * The *predecessor* of a write on a key is the last earlier write of that key that has not ended. A
 * write without predecessors runs at once. Another one makes an *early* attempt as soon as its
 * predecessors have been sent. That command names theirs, and is aborted unless they have run
 * (core/state/sessions/predecessors.ts). If it is aborted for any reason, the write waits here
 * again, so its conditions are never judged by an outdated read.
 */
export class WriteOrder {
  readonly #context: CallContext
  readonly #pending: WaitGroup
  readonly #chains = new KeyChains<Write>()
  /** The writes that may be able to start. A loop takes them, because a start can end at once. */
  readonly #woken = new Set<Write>()
  #isWaking = false
  #followers = 0
  #followersMade = 0
  /** When followers last waited for the client's own load: one succeeded, or they were many. */
  #busyAt = Number.NEGATIVE_INFINITY

  /** `pending` counts the writes that the router does not always know of. */
  constructor(context: CallContext, pending: WaitGroup) {
    this.#context = context
    this.#pending = pending
  }

  /**
   * The order of the writes that a transaction's callback makes. They must not wait for other
   * writes, because those may be waiting for the keys that the transaction holds.
   */
  within(callback: object | undefined): WriteOrder {
    if (callback === undefined) return this
    const order = ORDERS_OF_CALLBACKS.get(callback) ?? new WriteOrder(this.#context, this.#pending)
    ORDERS_OF_CALLBACKS.set(callback, order)
    return order
  }

  /** `done` is called exactly once: possibly synchronously, and also after cancellation. */
  mutate(operation: DataOperation, limits: WriteLimits, done: OnOutcome<'mutate'>): Cancel {
    const write = new Write(this, operation, limits, done)
    write.links = this.#chains.append(write, operation.key, undefined)
    return this.#submit(write)
  }

  /** Like `runTransaction`. The transaction is ordered on the keys that either branch writes. */
  transact(
    request: TransactionRequest,
    limits: WriteLimits,
    done: (outcome: TransactionOutcome) => void
  ): Cancel {
    const write = new Write(this, request, limits, done)
    for (const { type, key } of [...request.steps, ...request.otherwise])
      if (type !== 'get') write.links = this.#chains.append(write, key, write.links)
    return this.#submit(write)
  }

  wakeSuccessors(write: Write): void {
    for (let link = write.links; link; link = link.sibling)
      if (link.next) this.#woken.add(link.next.owner)
    this.#wake()
  }

  #submit(write: Write): Cancel {
    let link = write.links
    while (link !== undefined && link.previous === undefined) link = link.sibling
    if (link === undefined) return this.#attempt(write, write.timeoutMs)
    const madeAt = this.#context.clock.monotonic()
    const follower: Follower = {
      number: ++this.#followersMade,
      madeAt,
      refusal: undefined,
      state: 'waiting',
      earlyAttempts: 0,
      named: NONE,
      stopTimer: undefined
    }
    write.follower = follower
    this.#pending.begin()
    if (++this.#followers >= CONCURRENCY_MAX) this.#busyAt = madeAt
    if (this.#followers > FOLLOWERS_MAX) this.#fail(write, TOO_MANY)
    else this.#advance(write, follower, madeAt)
    return () => {
      if (follower.state === 'waiting') this.#fail(write, CANCELLED)
      else if (follower.state === 'running') {
        follower.state = 'cancelled'
        write.stop?.()
      }
    }
  }

  #attempt(write: Write, timeoutMs: number, isEarly = false): Cancel {
    const { work, queues } = write
    const options = { timeoutMs, queues, order: write }
    write.followersBefore = this.#followersMade
    const done = (outcome: Outcome): void => {
      if (isEarly && !outcome.ok && isRepeatable(outcome.failure)) this.#waitAgain(write)
      else this.#end(write, outcome)
    }
    if ('steps' in work) return runTransaction(this.#context, work, options, done)
    return this.#context.call({ kind: 'mutate', operation: work }, options, done)
  }

  /** Starts a waiting write, or lets it wait until its deadline. */
  #advance(write: Write, follower: Follower, now: number): void {
    const { predecessors, timeoutMs } = write
    const remainingMs = timeoutMs - (now - follower.madeAt)
    const isEarly = predecessors.length > 0
    const { refusal } = follower
    const refused = !isEarly && 'steps' in write.work ? refusal?.refuse(write.work) : undefined
    if (refused !== undefined) return this.#end(write, refused, refusal)
    if (isEarly && !this.#mayRunEarly(write.work, follower, predecessors)) {
      probe('operations: a write waits for an earlier write of its key')
      follower.stopTimer ??= this.#context.timers.after(Math.max(0, remainingMs), () =>
        this.#timeOut(write, follower)
      )
      return
    }
    if (remainingMs < timeoutMs * REMAINING_SHARE_MIN) return this.#timeOut(write, follower)
    follower.stopTimer?.()
    follower.stopTimer = undefined
    follower.state = 'running'
    if (isEarly) follower.earlyAttempts++
    const { earlyAttempts } = follower
    const stop = this.#attempt(write, remainingMs, isEarly)
    // The attempt may have ended already, and the next one begun.
    if (follower.earlyAttempts === earlyAttempts) write.stop = stop
  }

  /** An attempt that named the same commands as an aborted one would probably be aborted too. */
  #mayRunEarly(work: Work, follower: Follower, predecessors: readonly EarlierWrite[]): boolean {
    if (follower.earlyAttempts === EARLY_ATTEMPTS_MAX) return false
    if (predecessors.some(({ ticket }) => ticket === undefined)) return false
    const named = new Set(follower.named.map(({ ticket }) => ticket))
    if (predecessors.every(({ ticket }) => named.has(ticket))) return false
    const { map } = this.#context
    if (map === undefined || map.clusterVersion < PREDECESSORS_SINCE) return false
    return !('steps' in work) || fitsOneEntry(work, map)
  }

  #waitAgain(write: Write): void {
    const follower = write.follower as Follower
    if (follower.state === 'cancelled') return this.#fail(write, CANCELLED)
    follower.state = 'waiting'
    write.ticket = undefined
    this.#woken.add(write)
    this.#wake()
  }

  #wake(): void {
    if (this.#isWaking || this.#woken.size === 0) return
    this.#isWaking = true
    try {
      for (const write of this.#woken) {
        this.#woken.delete(write)
        const { follower } = write
        if (follower?.state === 'waiting')
          this.#advance(write, follower, this.#context.clock.monotonic())
      }
    } finally {
      this.#isWaking = false
    }
  }

  #timeOut(write: Write, { madeAt }: Follower): void {
    if (this.#busyAt >= madeAt) return this.#fail(write, QUEUED_TOO_LONG)
    const cause = 'an earlier write of this client to the same key did not succeed in time'
    const message = `the write was not made within ${write.timeoutMs} ms, because ${cause}`
    this.#fail(write, failure('unavailable', `${message}. ${CODES.unavailable.advice}`))
  }

  #fail(write: Write, failed: Failure): void {
    this.#end(write, { ok: false, failure: failed, id: undefined })
  }

  #end(write: Write, outcome: Outcome, shared?: SharedRefusal): void {
    const { follower } = write
    if (outcome.ok && this.#followers > 0) this.#busyAt = this.#context.clock.monotonic()
    for (let link = write.links; link; link = link.sibling) {
      if (link.next) this.#woken.add(link.next.owner)
      if (link.next && !link.previous) passRefusal(link, outcome, shared)
      this.#chains.remove(link)
    }
    if (follower !== undefined) {
      follower.state = 'ended'
      follower.stopTimer?.()
      this.#followers--
    }
    write.done(outcome as never)
    this.#wake()
    if (follower !== undefined) this.#pending.end()
  }
}

/** `shared` is set if the owner of `link` has not run itself. */
function passRefusal(link: Link<Write>, outcome: Outcome, shared: SharedRefusal | undefined): void {
  const { owner, key } = link
  const next = link.next?.owner.follower as Follower
  const last = shared?.last ?? owner.followersBefore
  if (!('steps' in owner.work) || next.number > last) return
  if (shared !== undefined) {
    if (equalBytes(shared.key, key)) next.refusal = shared
    return
  }
  const refuse = refusalOf(owner.work, outcome as TransactionOutcome, key)
  if (refuse !== undefined) next.refusal = { refuse, last, key }
}

/** A node that has not learnt of the upgrade yet rejects a command with predecessors. */
const isRepeatable = (failed: Failure): boolean =>
  failed === OUT_OF_ORDER || failed.code === 'too_few_nodes'

/**
 * Whether the transaction can commit in one log entry, without reading first. In two phases, it
 * would only meet the intents of its predecessors.
 */
function fitsOneEntry({ if: checks, steps }: TransactionRequest, map: ClusterMap): boolean {
  if (writesOf(steps).length === 0 || readsOf(steps).length > 0) return false
  return new Set([...checks, ...steps].map(({ key }) => logOfKey(map, key))).size === 1
}
