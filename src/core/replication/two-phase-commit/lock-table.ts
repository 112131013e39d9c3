import { probe } from '../../../base/platform/code-probe.ts'
import { LruMap } from '../../../base/platform/lru-map.ts'
import { partsOf } from '../../../base/protocol/commands/operations.ts'
import type { Priority } from '../../../base/protocol/commit/pessimistic-lock.ts'
import type {
  AnchoredTransaction,
  Part,
  TransactionId,
  Work
} from '../../../base/protocol/commit/transaction.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { REQUEST_HOLD_MS } from '../../../base/protocol/timing.ts'
import { transactionName } from '../../state/rows/row-keys.ts'
import type { PreparedPart } from '../../state/two-phase-commit/intents.ts'
import { type Claim, ClaimQueues, conflict, type HeldSet, isOlder } from '../partition/claims.ts'
import { ExpiryHolds } from '../partition/expiry-holds.ts'
import { type Footprint, footprintOf } from '../partition/footprint.ts'
import type { HeldRequest } from '../partition/held-requests.ts'
import type { IntentResolver, TransactionStatus } from '../partition/intent-resolver.ts'
import { leasedWorkOf } from '../partition/obstacles.ts'
import type { Proposal } from '../partition/proposals.ts'
import type { PeekView } from '../partition/read-view.ts'
import type { LogPort, ReplicaPort } from '../partition/replica-port.ts'
import type { Write } from '../partition/write.ts'
import { leaderCommand, type Responder } from '../replies.ts'

/*
 * Decides whose turn it is at the keys of one log. The table is in the leader's memory, and
 * isolation never depends on it: whatever it lets through, the state machine still checks.
 *
 * A request gets its priority, which is its age, when it first has to wait. It keeps that over all
 * further waits and repetitions, and so becomes the oldest in time. Until then it is the youngest.
 *
 * - A request waits for the claims of older ones, and ignores those of younger ones. The claims are
 *   the pessimistic locks, and the places of waiting writes.
 * - Intents cannot be ignored, so a request waits for them whatever their age.
 * - A round holds intents, so it waits only for the intents of younger rounds, and gives way to all
 *   that is older (wait-die). Its coordinator repeats it.
 * - A request that waits for an overdue intent has no claim, so a lost log blocks no further keys.
 *
 * Every wait thus leads to older requests, and from there to ever younger rounds, so none is part
 * of a cycle.
 */

const YOUNGEST: Priority = { time: Number.POSITIVE_INFINITY, id: Number.POSITIVE_INFINITY }
/** Of equally old requests, a write that has no priority of its own goes last. */
const WRITE_ID = Number.MAX_SAFE_INTEGER
/** A chain whose priority is forgotten counts as the youngest. */
const CHAINS_MAX = 4_096
/** An intent is stuck after this share of the time before a push, and a few commits. */
const STUCK_SHARE = 1 / 16
const STUCK_COMMITS = 4
export const NO_RESPONDER: Responder = { respond: () => {}, isExpired: () => false }

export interface LockedReplica extends ReplicaPort {
  tryPeek(): PeekView | undefined
}

/** The members of LogReplica that its lock table uses. */
export interface LockedLog extends LogPort {
  readonly commitMs: number
  readonly unapplied: readonly Proposal[]
  get(group: GroupId): LockedReplica | undefined
  replicaOf(key: Uint8Array): LockedReplica | undefined
  replicas(): Iterable<LockedReplica>
  proposeDeferred(): void
}

/** Keeps younger pessimistic locks off the keys of a write. */
interface Place extends Claim {
  /** The time of a later intent, while the write waits for it. Younger PREPAREs then give way. */
  overtakenAt: number | undefined
}

/** A write from its first wait until its answer. */
interface WaitingWrite {
  readonly priority: Priority
  readonly responder: Responder
  place: Place | undefined
  /** Undefined while it waits. */
  resumedAt: number | undefined
}

export class LockTable {
  readonly sets = new ClaimQueues<HeldSet>()
  readonly places = new ClaimQueues<Place>()
  readonly expiryHolds: ExpiryHolds
  /** From the RESOLVEs that have arrived, and so precede all later commands in the log. */
  readonly decisions = new WeakMap<PreparedPart, TransactionStatus>()
  readonly isUndecided = (part: PreparedPart): boolean => !this.decisions.has(part)
  readonly #log: LockedLog
  readonly #resolver: IntentResolver
  readonly #now: () => number
  readonly #writes = new Map<Responder, WaitingWrite>()
  /** The priorities of the chains that have prepared here, by `transactionName`. */
  readonly #chains = new LruMap<string, Priority>(CHAINS_MAX)

  constructor(log: LockedLog, resolver: IntentResolver, now: () => number) {
    this.#log = log
    this.#resolver = resolver
    this.#now = now
    this.expiryHolds = new ExpiryHolds(log)
  }

  /** Undefined unless the write has waited here. */
  priorityOf(responder: Responder): Priority | undefined {
    return this.#writes.get(responder)?.priority
  }

  /** The present, or the time of the youngest pessimistic lock near the footprint. */
  latestTime(footprint: Footprint): number {
    const near = this.sets.near(footprint).values()
    return near.reduce((time, set) => Math.max(time, set.priority.time), this.#log.clock.peek())
  }

  /** An older pessimistic lock that conflicts with the work. See `Access` for `responder`. */
  blockerOf(work: Work, responder?: Responder): HeldSet | undefined {
    if (this.sets.size === 0) return undefined
    const claim = claimOf(work, responder && this.priorityOf(responder))
    return this.sets.ahead(claim, (set) => this.#meets(set, claim, work))
  }

  /** The pessimistic locks that the work ignores if it is proposed now. */
  ignoredBy(work: Work): readonly HeldSet[] {
    const claim = claimOf(work)
    return [...this.sets.near(claim.footprint)].filter((set) => this.#meets(set, claim, work))
  }

  #meets(set: HeldSet, claim: Claim, work: Work): boolean {
    return set.state !== 'queued' && (conflict(set, claim) || this.expiryHolds.keepsFrom(set, work))
  }

  /** Submits the write again when `set` has ended. */
  waitForSet(replica: LockedReplica, set: HeldSet, write: Write): void {
    const { operation } = write.command
    const request = this.#enqueue(replica, write, () => ({ overtakenAt: undefined }))
    this.#log.get(set.group)?.held.hold({ type: 'pessimistic-lock', set }, request)
    if (operation.type !== 'expire') return
    // The other locks of the command need not wait. To expire them twice is harmless.
    const entries = operation.entries.filter((entry) => {
      const leased = leasedWorkOf(replica.state, { type: 'expire', entries: [entry] })
      return leased === undefined || this.blockerOf(leased) === undefined
    })
    if (entries.length > 0)
      replica.propose(leaderCommand({ type: 'expire', entries }), NO_RESPONDER)
  }

  /**
   * Submits the write again when the transaction is resolved. It keeps others out only once it has
   * been overtaken, so that a stuck transaction does not block the write's other keys too.
   */
  waitForIntent(replica: LockedReplica, ref: AnchoredTransaction, write: Write): void {
    const preparedAt = this.preparedAt(replica, ref)
    const claimFor = ({ time }: Priority) =>
      preparedAt > time ? { overtakenAt: preparedAt } : undefined
    this.awaitResolve(replica, ref, this.#enqueue(replica, write, claimFor))
  }

  /** In group time. Infinity for a PREPARE that is not applied yet. */
  preparedAt(replica: LockedReplica, ref: AnchoredTransaction): number {
    const part = this.#holderOf(ref, replica).state.transactions.part(ref)
    return part?.time ?? Number.POSITIVE_INFINITY
  }

  /** Holds the request until the transaction is resolved. IntentWaits ends the wait. */
  awaitResolve(replica: LockedReplica, ref: AnchoredTransaction, request: HeldRequest): void {
    this.#holderOf(ref, replica).held.hold({ type: 'intent', ref }, request)
    this.#log.proposeDeferred()
  }

  /** A partition in which the transaction is prepared, or else `replica`. */
  #holderOf(ref: AnchoredTransaction, replica: LockedReplica): LockedReplica {
    const hasPart = ({ state }: LockedReplica) => state.transactions.part(ref) !== undefined
    return hasPart(replica)
      ? replica
      : (Iterator.from(this.#log.replicas()).find(hasPart) ?? replica)
  }

  /** Whether a PREPARE must give way, because intents could follow each other for ever. */
  overtakes(work: Work): boolean {
    if (this.places.size === 0) return false
    const claim = claimOf(work)
    const keepsOut = (place: Place) => place.overtakenAt !== undefined && conflict(place, claim)
    return this.places.ahead(claim, keepsOut) !== undefined
  }

  /** Call when the PREPARE of a chain with a priority is proposed. */
  onPrepare(chain: TransactionId, priority: Priority): void {
    this.#chains.set(transactionName(chain), priority)
  }

  /** A chain whose PREPARE is not applied yet, and will block the part. */
  preparingAhead(part: Part): AnchoredTransaction | undefined {
    const footprint = footprintOf([part])
    for (const { session, operation } of this.#log.unapplied.flatMap(({ commands }) => commands)) {
      if (operation.type !== 'prepare-round') continue
      const { anchor, anchorKnownApplied: knownApplied } = operation
      for (const { seq, members } of operation.chains) {
        if (members.some(({ refusal }) => refusal !== undefined)) continue
        const parts = members.flatMap(({ parts }) => parts).filter((it) => it.group === part.group)
        if (footprintOf(parts).conflictsWith(footprint))
          return { session, seq, anchor, knownApplied }
      }
    }
    return undefined
  }

  /** Whether a round with the work may wait for the intents of `ref`. */
  mayRoundWait(replica: LockedReplica, { priority }: Work, ref: AnchoredTransaction): boolean {
    const holder = this.#chains.get(transactionName(ref)) ?? YOUNGEST
    if (priority === undefined || !isOlder(priority, holder)) return false
    const part = this.#holderOf(ref, replica).state.transactions.part(ref)
    return part === undefined || !this.isStuck(part)
  }

  /** No round waits for such a part, because that would keep its own keys locked as long. */
  isStuck({ time }: PreparedPart): boolean {
    const { clock, commitMs } = this.#log
    return clock.peek() - time > STUCK_SHARE * this.#resolver.pushAfterMs + STUCK_COMMITS * commitMs
  }

  /** Whether a push would have ended an intent of that age, if its anchor were available. */
  isOverdue(preparedAt: number | undefined): boolean {
    if (preparedAt === undefined) return false
    return this.#log.clock.peek() - preparedAt > this.#resolver.pushAfterMs + REQUEST_HOLD_MS
  }

  /** A write that was let through keeps its place for a while, for example during its round. */
  tick(): void {
    for (const waiting of this.#writes.values()) {
      const { responder, resumedAt, place } = waiting
      const now = this.#now()
      if (resumedAt === undefined ? responder.isExpired(now) : now - resumedAt >= REQUEST_HOLD_MS)
        this.#forget(waiting)
      else if (this.isOverdue(place?.overtakenAt)) this.#leave(waiting)
    }
  }

  /** Returns the request that is held for the write. */
  #enqueue(
    { state }: LockedReplica,
    write: Write,
    claimFor: (priority: Priority) => Pick<Place, 'overtakenAt'> | undefined
  ): HeldRequest {
    const { operation } = write.command
    const leased = leasedWorkOf(state, operation)
    const works = leased ? [leased] : partsOf(operation)
    const footprint = footprintOf(works)
    const waiting =
      this.#writes.get(write.responder) ??
      this.#add(write, works[0]?.priority ?? { time: this.latestTime(footprint), id: WRITE_ID })
    const { priority, responder } = waiting
    const claim = claimFor(priority)
    if (claim?.overtakenAt !== undefined)
      probe('replication: an overtaken write keeps younger rounds out')
    this.#leave(waiting)
    const place = claim && { priority, footprint, ...claim }
    if (place !== undefined) this.places.add(place)
    waiting.place = place
    waiting.resumedAt = undefined
    const resume = (): void => {
      if (place !== undefined) place.overtakenAt = undefined
      waiting.resumedAt = this.#now()
      write.submit({ ...write, responder })
    }
    return { ...write, responder, resume }
  }

  #add({ responder: caller }: Write, priority: Priority): WaitingWrite {
    const responder: Responder = {
      respond: (reply) => {
        this.#forget(waiting)
        caller.respond(reply)
      },
      isExpired: (now) => caller.isExpired(now),
      park: (options) => caller.park?.(options),
      deadline: caller.deadline ?? Number.POSITIVE_INFINITY
    }
    const waiting: WaitingWrite = { priority, responder, place: undefined, resumedAt: undefined }
    this.#writes.set(responder, waiting)
    return waiting
  }

  #leave({ place }: WaitingWrite): void {
    if (place !== undefined) this.places.delete(place)
  }

  #forget(waiting: WaitingWrite): void {
    this.#leave(waiting)
    this.#writes.delete(waiting.responder)
  }
}

function claimOf(work: Work, priority = work.priority ?? YOUNGEST): Claim {
  return { priority, footprint: footprintOf([work]) }
}
