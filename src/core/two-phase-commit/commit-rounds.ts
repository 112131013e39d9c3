import type { Clock, Timers } from '../../base/platform/clock.ts'
import { probe } from '../../base/platform/code-probe.ts'
import type { Random } from '../../base/platform/random.ts'
import { type GroupId, hex, SESSION_BYTES } from '../../base/protocol/ids.ts'
import type { AbortReason, Result } from '../../base/protocol/result.ts'
import { votesOfMembers } from '../../base/protocol/round.ts'
import {
  type Member,
  type Part,
  type TransactionId,
  workOfMembers
} from '../../base/protocol/transaction.ts'
import { transactionName } from '../state/rows/row-keys.ts'
import type {
  Anchor,
  CommandOutcome,
  Coordinator,
  OutcomeCallback,
  Transact
} from './coordinator.ts'
import { PredecessorWaits } from './predecessor-waits.ts'
import { type Caller, type Queued, RoundQueue } from './round-queue.ts'

/*
 * Transactions with the same anchor would abort each other if they wrote the same key in another
 * partition. So the later ones wait here, and then commit together, as the members of a round. To
 * the Coordinator and the participants a round is one transaction, with an id of its own.
 *
 * A round commits all its members or none. After an abort, the members that were not its cause form
 * the next round. Nothing is stored under the id of a member until its round commits, so a member
 * can be repeated without its client. test/model/commit-rounds.ts checks these rules.
 */

/** A transaction within the anchor's log joins a round only this soon after one across logs. */
const ACROSS_LOGS_MS = 100
const UNKNOWN: CommandOutcome = { type: 'unknown' }

export interface RoundDeps {
  readonly clock: Clock
  readonly timers: Timers
  readonly random: Random
}

/** Runs the transactions that need two phases, alone or in rounds. */
export class CommitRounds {
  readonly predecessorWaits = new PredecessorWaits()
  readonly #coordinator: Coordinator
  readonly #deps: RoundDeps
  readonly #queues = new Map<GroupId, RoundQueue>()
  /** The last id of each session that has no round in flight. So no round delays another's ack. */
  readonly #freeIds: TransactionId[] = []

  constructor(coordinator: Coordinator, deps: RoundDeps) {
    this.#coordinator = coordinator
    this.#deps = deps
  }

  /** The transaction, if it is running or waiting at `anchor`, and later ones can follow it. */
  find(anchor: GroupId, id: TransactionId): Transact | undefined {
    return this.#queues.get(anchor)?.get(id)?.command
  }

  /** Whether rounds are better for a transaction that could also commit in one entry. */
  isActive(anchor: GroupId): boolean {
    const queue = this.#queues.get(anchor)
    return queue !== undefined && this.#deps.clock.monotonic() - queue.usedAt < ACROSS_LOGS_MS
  }

  /** Whether a transaction that `mayBeMember` should be one. */
  needsRound(anchor: Anchor, command: Transact): boolean {
    return this.#queueOf(anchor).mustWait(command) && !this.#coordinator.isRunning(command)
  }

  /** Takes the transaction if it is known here, or if it `mayWait` and needs a round. */
  join(anchor: Anchor, command: Transact, mayWait: boolean, caller: Caller): boolean {
    const known = this.#queues.get(anchor.group)?.get(command)
    if (known !== undefined) known.callbacks.push(caller.done)
    else if (mayWait && this.needsRound(anchor, command)) {
      probe('two-phase-commit: a transaction waits for a round')
      const queue = this.#queueOf(anchor)
      this.predecessorWaits.expect(command)
      queue.add(command, caller, false)
      this.predecessorWaits.endTurnsAfter(command)
      this.#schedule(anchor, queue)
    } else return false
    return true
  }

  /** Runs the transaction under its own id. With `mayLead`, later ones can wait for it. */
  begin(anchor: Anchor, command: Transact, mayLead: boolean, caller: Caller): void {
    const waits = this.predecessorWaits
    const queue = this.#queueOf(anchor)
    const queued = mayLead && !queue.sharesKey(command) && queue.add(command, caller, true)
    const done: OutcomeCallback = (outcome) => {
      if (queued) return this.#end(anchor, queue, queued, outcome)
      caller.done(outcome)
      waits.release(command)
    }
    waits.expect(command)
    this.#coordinator.begin(anchor, command, done, waits.turnOf(command))
  }

  /** Call for each transaction that has parts in other logs than that of its anchor. */
  onAcrossLogs(anchor: Anchor): void {
    this.#queueOf(anchor).usedAt = this.#deps.clock.monotonic()
  }

  /** Call before the Coordinator abandons the running transactions of `group`. */
  onLeadershipChanged(group: GroupId): void {
    const queue = this.#queues.get(group)
    this.#queues.delete(group)
    for (const queued of queue?.waiting ?? []) this.#answer(queue as RoundQueue, queued, UNKNOWN)
  }

  #queueOf({ group }: Anchor): RoundQueue {
    const queue = this.#queues.get(group) ?? new RoundQueue()
    this.#queues.set(group, queue)
    return queue
  }

  /** The RESOLVEs of this turn are sent first, and its other transactions can join. */
  #schedule(anchor: Anchor, queue: RoundQueue): void {
    if (queue.isScheduled || queue.waitingCount === 0) return
    queue.isScheduled = true
    this.#deps.timers.soon(() => {
      queue.isScheduled = false
      for (const queued of queue.takeOutOfOrder()) this.#decline(anchor, queue, queued, 'blocked')
      for (const members of queue.takeRounds()) this.#run(anchor, queue, members)
    })
  }

  #run(anchor: Anchor, queue: RoundQueue, members: readonly Queued[]): void {
    const { session, seq: ackedUpTo } = this.#freeIds.pop() ?? this.#newSession()
    const id = { session, seq: ackedUpTo + 1 }
    const parts = partsOfRound(members.map(({ command }) => command))
    const { knownApplied, members: atAnchor = [] } = parts[0] as Part
    const operation = { type: 'transact', inOrder: false, parts } as const
    this.#coordinator.begin(anchor, { ...id, ackedUpTo, knownApplied, operation }, (outcome) => {
      this.#freeIds.push(id)
      if (outcome.type === 'result' && outcome.result.type === 'transacted') {
        for (const [i, votes] of votesOfMembers(atAnchor, outcome.result.votes).entries()) {
          this.#coordinator.counts.recordMember()
          const result = { type: 'transacted', votes } as const
          this.#end(anchor, queue, members[i] as Queued, { ...outcome, result })
        }
      } else if (outcome.type === 'unknown' || this.#queues.get(anchor.group) !== queue)
        for (const member of members) this.#end(anchor, queue, member, UNKNOWN)
      else this.#repeat(anchor, queue, members, 'result' in outcome ? outcome.result : undefined)
    })
  }

  /** Sorts the members of an aborted round. Those that follow a failed one share its fate. */
  #repeat(anchor: Anchor, queue: RoundQueue, members: readonly Queued[], result?: Result): void {
    const { why: common = 'ended', failed } = result?.type === 'aborted' ? result : {}
    const reasons = new Map(failed?.map((one) => [transactionName(one), one.why]))
    const now = this.#deps.clock.monotonic()
    const fates = new Map<Queued, 'waits' | 'aborts'>()
    const others: Queued[] = []
    for (const member of members) {
      const why = failed ? reasons.get(transactionName(member.command)) : common
      const before = member.follows.map((one) => fates.get(one))
      const isHeld = why === 'blocked' || why === 'guarded'
      if (before.includes('aborts') || (why && !before.includes('waits') && !isHeld)) {
        fates.set(member, 'aborts')
      } else if (isHeld && now >= member.repeatsUntil) fates.set(member, 'aborts')
      else if (isHeld || before.includes('waits')) fates.set(member, 'waits')
      else others.push(member)
      if (fates.get(member) === 'aborts') this.#decline(anchor, queue, member, why ?? 'blocked')
      else if (fates.has(member)) queue.putBack(member)
    }
    probe('two-phase-commit: a round is repeated')
    this.#schedule(anchor, queue)
    if (others.length === 0) return
    this.#deps.timers.soon(() => {
      if (this.#queues.get(anchor.group) === queue) this.#run(anchor, queue, others)
      else for (const member of others) this.#end(anchor, queue, member, UNKNOWN)
    })
  }

  /** Only the anchor's log can abort a transaction: another attempt of it may have committed. */
  #decline(anchor: Anchor, queue: RoundQueue, member: Queued, why: AbortReason): void {
    const { command } = member
    member.mustAbort = true
    queue.releaseKeys(member)
    // It does not wait for its predecessors, which may be queued behind its successors.
    this.#coordinator.decline(anchor, command, why, (outcome) =>
      this.#end(anchor, queue, member, outcome)
    )
    this.predecessorWaits.release(command)
  }

  #end(anchor: Anchor, queue: RoundQueue, queued: Queued, outcome: CommandOutcome): void {
    this.#answer(queue, queued, outcome)
    this.#schedule(anchor, queue)
  }

  #answer(queue: RoundQueue, queued: Queued, outcome: CommandOutcome): void {
    queued.mustAbort = outcome.type === 'result' && outcome.result.type === 'aborted'
    queue.delete(queued)
    for (const done of queued.callbacks) done(outcome)
    this.predecessorWaits.release(queued.command)
  }

  #newSession(): TransactionId {
    return { session: hex(this.#deps.random.bytes(SESSION_BYTES)), seq: 0 }
  }
}

/** The anchor's part comes first, and the others are ordered by group. */
function partsOfRound(commands: readonly Transact[]): readonly Part[] {
  const byGroup = new Map<GroupId, Member[]>()
  for (const command of commands) {
    const { session, seq, ackedUpTo, operation } = command
    const rest = operation.parts
      .slice(1)
      .map(({ group, writes }) => ({ group, writes: writes.length }))
    for (const [i, { group, checks, writes, ...part }] of operation.parts.entries()) {
      const { knownApplied } = i === 0 ? command : part
      const own = command.predecessors?.filter((one) => one.group === group) ?? []
      const [predecessors, others] = [own.map((one) => one.seq), i === 0 ? rest : []]
      const members = byGroup.get(group) ?? []
      members.push({ session, seq, ackedUpTo, knownApplied, predecessors, others, checks, writes })
      byGroup.set(group, members)
    }
  }
  const [anchor, ...others] = Array.from(byGroup, ([group, members]): Part => {
    const knownApplied = Math.max(...members.map((member) => member.knownApplied))
    return { group, knownApplied, ...workOfMembers(members) }
  })
  return [anchor as Part, ...others.sort((a, b) => a.group - b.group)]
}
