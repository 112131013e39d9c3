import type { Cancel, Timers } from '../../base/platform/clock.ts'
import { probe } from '../../base/platform/code-probe.ts'
import type { Random } from '../../base/platform/random.ts'
import { changingLogs, logOf } from '../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import type { AbortReason } from '../../base/protocol/commands/result.ts'
import type { Priority } from '../../base/protocol/commit/pessimistic-lock.ts'
import { ROUND_WEIGHT_MAX, roundOf } from '../../base/protocol/commit/round.ts'
import {
  isDigestRange,
  isRangeOfLog,
  needsTwoPhases,
  type Part,
  type TransactionId
} from '../../base/protocol/commit/transaction.ts'
import type { LogId } from '../../base/protocol/ids.ts'
import { originOf } from '../../base/protocol/keys/origin.ts'
import { ROUND_MEMBERS_MAX } from '../../base/protocol/limits.ts'
import { LOCAL_COMMIT_MS } from '../../base/protocol/timing.ts'
import type { Transact } from '../replication/replies.ts'
import { keyText } from '../state/rows/row-keys.ts'
import { TransactionMap } from '../state/two-phase-commit/transaction-map.ts'
import {
  type Attempt,
  type PlannedChain,
  Round,
  type RoundDeps,
  type RunningChain
} from './round.ts'
import { RoundIds } from './round-ids.ts'
import { type Arrival, type Queued, RoundQueue } from './round-queue.ts'
import {
  type Anchor,
  type CommandOutcome,
  clientOutcome,
  type OutcomeCallback,
  submitAt
} from './steps.ts'

/*
 * Puts the transactions that need two phases into rounds, and repeats those that have met another
 * transaction. Nothing is stored under the id of a transaction until it commits or is declined, so
 * it can be repeated without its client.
 */

/** The chains of one log that have the same participants. A slow one thus delays no other chain. */
interface Stream {
  readonly name: string
  readonly queue: RoundQueue
  /**
   * The chains on busy keys share one stream, whatever their participants, until one of those is
   * slow. They are few, and each would otherwise take entries of its own in every log.
   */
  readonly isMixed: boolean
  readonly pending: PlannedChain[]
  /** In a mixed stream: the participants of its last round, and the counters of its anchors. */
  last: { readonly logs: string; readonly counters: ReadonlySet<string> } | undefined
  /** Set while the next round waits. */
  pause: Pause | undefined
}

interface Pause {
  readonly cancel: Cancel
  /** It ends early when the queue has this size. */
  readonly awaitedSize: number
}

export interface CommitRoundsDeps extends RoundDeps {
  readonly timers: Timers
  readonly random: Random
  map(): ClusterMap | undefined
  /** For how long a transaction may keep others from their keys. */
  pushAfterMs(): number
}

/** A log counts as slow if it has not voted within this share of `pushAfterMs`. */
const SLOW_SHARE = 1 / 8
/** A log that has not voted within `pushAfterMs` counts as silent for this many times as long. */
const SILENT_PUSHES = 5
/** If the callers of a round do not call again in time, this many rounds do not wait for theirs. */
const ROUNDS_WITHOUT_WAIT = 16
const UNKNOWN: CommandOutcome = { type: 'unknown' }

export class CommitRounds {
  readonly #deps: CommitRoundsDeps
  readonly #queues = new Map<LogId, RoundQueue>()
  readonly #streams = new Map<string, Stream>()
  readonly #rounds = new TransactionMap<Round>(({ id }) => id)
  readonly #ids: RoundIds
  /** Until when each log counts as slow. */
  readonly #slowLogs = new Map<LogId, number>()
  /** Until when each log counts as silent. Its transactions then give way as soon as it is slow. */
  readonly #silentLogs = new Map<LogId, number>()
  #logs: { readonly map: ClusterMap | undefined; readonly ofGroup: readonly LogId[] } | undefined

  constructor(deps: CommitRoundsDeps) {
    this.#deps = deps
    this.#ids = new RoundIds(deps.random)
  }

  /** The number of transactions that have no answer yet. */
  get size(): number {
    return [...this.#queues.values()].reduce((sum, { size }) => sum + size, 0)
  }

  has(anchor: Anchor, id: TransactionId): boolean {
    return this.#find(anchor, id) !== undefined
  }

  #find({ log }: Anchor, id: TransactionId): Queued | undefined {
    return this.#queues.get(log.group)?.get(id)
  }

  /** The anchor of a running round may have moved to a log that has coordinated nothing yet. */
  #queueOf({ log: { group } }: Anchor): RoundQueue {
    return this.#queues.getOrInsertComputed(group, () => new RoundQueue(group))
  }

  /** Whether the round with this id has not finished its RESOLVEs. */
  isRunning(id: TransactionId): boolean {
    return this.#rounds.get(id) !== undefined
  }

  /** For a chain or a transaction that is undecided at `anchor`: an index from before it began. */
  awaitingDecision(anchor: Anchor, id: TransactionId): number | undefined {
    const round = this.#rounds.get(roundOf(id))
    if (round?.anchor === anchor && !round.isDecided) return round.knownApplied
    const queued = this.#find(anchor, id)
    return queued?.anchor === anchor ? queued.command.knownApplied : undefined
  }

  /** `anchor` must lead, and have no stored result for the command. */
  add(arrival: Arrival, done: OutcomeCallback): void {
    const { anchor, command } = arrival
    const queue = this.#queueOf(anchor)
    const known = queue.get(command)
    if (known !== undefined) {
      probe('two-phase-commit: a retry arrives while the transaction is active')
      return void known.callbacks.push(done)
    }
    const { parts } = command.operation
    const prepared = preparedParts(anchor, parts)
    // It gains nothing by waiting for the writer, because its check would then fail.
    const isOutdated = !arrival.hasLocks && queue.isOutdated(prepared)
    const queued = queue.add(arrival, prepared)
    queued.callbacks.push(done)
    if (isOutdated || isSettled(anchor, command)) queued.refusal = 'blocked'
    else if (prepared.some(this.#scansChangingLog)) queued.refusal = 'ended'
    if (needsTwoPhases(parts)) this.#deps.counts.started++
    if (prepared.length > 0) this.#deps.counts.twoPhase++
    this.#schedule(queue)
  }

  /** Keeps a slow participant from delaying the transactions that do not need it. */
  tick(): void {
    const now = this.#deps.clock.monotonic()
    const pushAfterMs = this.#deps.pushAfterMs()
    for (const logs of [this.#slowLogs, this.#silentLogs])
      for (const [log, until] of logs) if (now >= until) logs.delete(log)
    for (const round of this.#rounds.values()) {
      const { lateLogs, anchor, chains } = round
      const lateMs = now - round.startedAt
      // If the coordinator's own log is slow too, all of them may be.
      if (
        lateLogs.length === 0 ||
        lateMs < Math.max(SLOW_SHARE * pushAfterMs, 4 * anchor.log.commitMs)
      )
        continue
      for (const log of lateLogs) this.#slowLogs.set(log, now + pushAfterMs)
      if (lateMs > pushAfterMs)
        for (const log of lateLogs) this.#silentLogs.set(log, now + SILENT_PUSHES * pushAfterMs)
      const members = chains.flatMap(({ attempts }) => attempts.map(({ queued }) => queued))
      if (!members.every(this.#usesSlowLog)) round.giveUp('blocked')
      else if (lateLogs.some((log) => this.#silentLogs.has(log)))
        this.#giveWay(this.#queueOf(anchor), round, members)
    }
  }

  /** Also ends the waiting transactions of the late logs, which would each hold the keys again. */
  #giveWay(queue: RoundQueue, round: Round, members: readonly Queued[]): void {
    const waiters = queue.waitersOf(members)
    if (waiters.length === 0) return
    const { lateLogs } = round
    for (const queued of waiters)
      if (this.#plan(queued).prepared.some(([log]) => lateLogs.includes(log)))
        this.#decline(queue, queued, 'ended')
    round.giveUp('ended')
  }

  readonly #usesSlowLog = (queued: Queued): boolean =>
    this.#plan(queued).prepared.some(([log]) => this.#slowLogs.has(log))

  /** Gives up the transactions of `anchor`. Their clients send them to its next leader. */
  onLeadershipChanged(anchor: Anchor): void {
    for (const queue of this.#queues.values()) {
      for (const queued of queue.all) {
        if (queued.anchor !== anchor) continue
        probe('two-phase-commit: a coordinator loses leadership')
        this.#end(queue, queued, UNKNOWN)
      }
    }
  }

  /** The RESOLVEs of this turn are sent first, and its other transactions can join. */
  #schedule(queue: RoundQueue): void {
    if (queue.isScheduled || queue.waitingCount === 0) return
    queue.isScheduled = true
    this.#deps.timers.soon(() => {
      queue.isScheduled = false
      const mixed = this.#streams.get(`${queue.log}:mixed`)
      if (mixed?.pause && queue.size >= mixed.pause.awaitedSize) this.#resume(mixed)
      else this.#startWaiting(queue)
    })
  }

  #startWaiting(queue: RoundQueue): void {
    const now = this.#deps.clock.monotonic()
    for (const queued of queue.hopeless(now))
      this.#decline(queue, queued, queued.refusal ?? 'blocked')
    const chains = queue.takeChains(this.#slowLogs.size > 0 ? this.#usesSlowLog : undefined)
    const isPaused = this.#streams.get(`${queue.log}:mixed`)?.pause !== undefined
    const { later = [], atOnce = [] } = Object.groupBy(chains, (members) =>
      isPaused && this.#isMixed(members) && !members.some(needsOwnRound) ? 'later' : 'atOnce'
    )
    // These chains are formed again, so that new members can join them.
    for (const queued of later.flat()) queue.setState(queued, 'waiting')
    this.#start(queue, atOnce)
  }

  #isMixed(members: readonly Queued[]): boolean {
    const [first] = members
    if (first === undefined || this.#slowLogs.size > 0) return false
    // Only clients of 0.6.0 name predecessors. In separate rounds, most would be overtaken.
    return members.length > 1 || first.command.predecessors !== undefined || this.#belongs(first)
  }

  /**
   * A transaction whose only busy key is in its anchor is alone in its chain. It joins the others on
   * that counter, unless it would then depend on further logs.
   */
  #belongs(queued: Queued): boolean {
    const last = this.#streams.get(`${queued.anchor.log.group}:mixed`)?.last
    if (last === undefined || !countersOf(queued).some((key) => last.counters.has(key)))
      return false
    return logsOf([this.#plan(queued)]).join() === last.logs
  }

  #start(queue: RoundQueue, chains: readonly (readonly Queued[])[]): void {
    const streams = new Set<Stream>()
    for (const members of chains) {
      const priority = priorityOf(members)
      const attempts = members.map((queued) => this.#plan(queued, priority))
      const chain = { attempts, weight: members.reduce((sum, { weight }) => sum + weight, 0) }
      const stream = this.#streamOf(queue, attempts, this.#isMixed(members))
      streams.add(stream)
      if (members.some(needsOwnRound)) this.#run(stream, [chain])
      else stream.pending.push(chain)
    }
    for (const stream of streams) if (stream.pause === undefined) this.#flush(stream)
  }

  #plan(queued: Queued, priority?: Priority): Attempt {
    const given = queued.command.operation.parts
    const all = priority
      ? given.map((part) => ({ ...part, priority: part.priority ?? priority }))
      : given
    const parts = preparedParts(queued.anchor, all)
    const local = all.filter((part) => !parts.includes(part))
    const ofGroup = this.#logsOfGroups()
    const prepared = [...Map.groupBy(parts, ({ group }) => ofGroup[group] ?? group)]
    return { queued, local, prepared, votes: [], why: undefined }
  }

  /** While logs split or merge, the map does not tell which of their partitions share one. */
  #logsOfGroups(): readonly LogId[] {
    const map = this.#deps.map()
    if (this.#logs !== undefined && this.#logs.map === map) return this.#logs.ofGroup
    const ofGroup: LogId[] = []
    const changing = map && changingLogs(map)
    for (const placement of map?.placements ?? [])
      if (!changing?.has(logOf(placement))) ofGroup[placement.group] = logOf(placement)
    this.#logs = { map, ofGroup }
    return ofGroup
  }

  /**
   * Each partition of a changing log gets its own PREPARE. A range of the whole log would then
   * conflict with the writes of its own transaction, so the client must send one for each partition.
   */
  readonly #scansChangingLog = ({ group, checks }: Part): boolean =>
    checks.some(isRangeOfLog) && this.#logsOfGroups()[group] === undefined

  #streamOf(queue: RoundQueue, attempts: readonly Attempt[], isMixed: boolean): Stream {
    const name = `${queue.log}:${isMixed ? 'mixed' : logsOf(attempts)}`
    return this.#streams.getOrInsertComputed(name, () => ({
      name,
      queue,
      isMixed,
      pending: [],
      last: undefined,
      pause: undefined
    }))
  }

  /** Runs the pending chains in as few rounds as their size allows. */
  #flush(stream: Stream): void {
    while (stream.pending.length > 0) {
      let [size, weight] = [0, 0]
      const end = stream.pending.findIndex((chain) => {
        size += chain.attempts.length
        weight += chain.weight
        return size > ROUND_MEMBERS_MAX || weight > ROUND_WEIGHT_MAX
      })
      this.#run(stream, stream.pending.splice(0, end < 0 ? Infinity : end))
    }
    if (stream.pause === undefined) this.#streams.delete(stream.name)
  }

  #run(stream: Stream, chains: readonly PlannedChain[]): void {
    const { queue } = stream
    const { id, onDecided } = this.#ids.take()
    const isShared = chains.length > 1 || (chains[0]?.attempts.length ?? 0) > 1
    const pause = isShared ? this.#pause(stream, LOCAL_COMMIT_MS, Infinity) : undefined
    const isLast = (): boolean => isShared && stream.pause === pause
    const round: Round = new Round(id, chains, this.#deps, {
      onDeciding: (deciding) => {
        for (const { attempts } of deciding)
          for (const { queued } of attempts)
            if (queued.state !== 'ended') queue.setState(queued, 'deciding')
        if (!stream.isMixed && isLast()) this.#resume(stream)
        this.#schedule(queue)
      },
      onDecided: () => {
        onDecided()
        const { size } = queue
        for (const chain of round.chains) this.#onOutcome(queue, chain)
        if (stream.isMixed && isLast()) this.#awaitCallers(stream, round, size)
      },
      onEnded: () => this.#rounds.delete(round.id)
    })
    this.#rounds.set(round)
    const attempts = chains.flatMap((chain) => chain.attempts)
    const logs = logsOf(attempts)
    if (stream.isMixed) {
      const counters = new Set(attempts.flatMap(({ queued }) => countersOf(queued)))
      stream.last = { logs: logs.join(), counters }
    }
    round.start(logs)
  }

  /** Under load, the next chains wait for a round, so that more share their own. */
  #pause(stream: Stream, ms: number, awaitedSize: number, onTimeout?: () => void): Pause {
    stream.pause?.cancel()
    const cancel = this.#deps.timers.after(ms, () => {
      onTimeout?.()
      this.#resume(stream)
    })
    stream.pause = { cancel, awaitedSize }
    return stream.pause
  }

  /**
   * Callers on a busy key often call again at once. If they missed the next round, they would form
   * two groups that wait for each other. So it waits for them, unless it is half full already.
   */
  #awaitCallers(stream: Stream, round: Round, sizeBefore: number): void {
    const { queue, pause } = stream
    const { clock, timers } = this.#deps
    const awaitedSize = Math.min(sizeBefore, ROUND_MEMBERS_MAX / 2)
    const hasCommitted = round.chains.every(({ outcome }) => outcome === 'committed')
    if (queue.roundsWithoutWait-- > 0 || !hasCommitted || queue.size >= awaitedSize) {
      // The next PREPAREs then share their entries with this round's RESOLVEs.
      return timers.soon(() => stream.pause === pause && this.#resume(stream))
    }
    const usefulSize = (queue.size + awaitedSize) / 2
    // The clock also counts the time for which the machine was suspended.
    const roundMs = Math.min(clock.monotonic() - round.startedAt, LOCAL_COMMIT_MS)
    this.#pause(stream, roundMs / 2, awaitedSize, () => {
      if (queue.size < usefulSize) queue.roundsWithoutWait = ROUNDS_WITHOUT_WAIT
    })
  }

  #resume(stream: Stream): void {
    stream.pause?.cancel()
    stream.pause = undefined
    if (stream.isMixed) this.#startWaiting(stream.queue)
    if (stream.pause === undefined) this.#flush(stream)
  }

  #onOutcome(queue: RoundQueue, { attempts, outcome }: RunningChain): void {
    if (outcome === 'aborted') return this.#repeat(queue, attempts)
    for (const { queued, votes } of attempts) {
      const result = outcome === 'committed' && ({ type: 'transacted', votes } as const)
      const { index: applied } = queued.anchor.state.applied
      this.#end(queue, queued, result ? { type: 'result', result, applied } : UNKNOWN)
    }
  }

  /** Declines the members of an aborted chain that have failed, and repeats the others. */
  #repeat(queue: RoundQueue, attempts: readonly Attempt[]): void {
    const { clock, timers } = this.#deps
    const now = clock.monotonic()
    // A pause would let newcomers overtake it, so only a key that stays held leads to one.
    const eagerMs = SLOW_SHARE * this.#deps.pushAfterMs()
    const others: Queued[] = []
    for (const { queued, why } of attempts) {
      if (queued.state === 'ended') continue
      if (why !== undefined && (why !== 'blocked' || now >= queued.repeatsUntil)) {
        this.#decline(queue, queued, why === 'blocked' ? this.#reasonOfBlocked(queued) : why)
        continue
      }
      const time = queued.anchor.log.clock.peek()
      if (why === 'blocked') queued.waitsSince ??= time
      const blockedMs = time - (queued.waitsSince ?? time)
      if (why === undefined) {
        queue.setState(queued, 'preparing')
        others.push(queued)
      } else if (blockedMs > eagerMs) {
        queue.setState(queued, 'pausing')
        timers.after(LOCAL_COMMIT_MS, () => {
          if (queued.state === 'pausing') queue.setState(queued, 'waiting')
          this.#schedule(queue)
        })
      } else queue.setState(queued, 'waiting')
      probe('two-phase-commit: a transaction is repeated')
    }
    this.#schedule(queue)
    if (others.length > 0) this.#start(queue, [others])
  }

  #reasonOfBlocked(queued: Queued): AbortReason {
    // After a conflict, its client would lock the other keys while it waits for the slow log.
    if (this.#usesSlowLog(queued)) return 'ended'
    // After that much time, the client should take pessimistic locks at once.
    return queued.waitsSince === undefined ? 'blocked' : 'guarded'
  }

  /** Only the anchor's log can abort a transaction: another attempt of it may have committed. */
  #decline(queue: RoundQueue, queued: Queued, why: AbortReason): void {
    const { anchor, command } = queued
    const operation = { type: 'decline', why, idempotent: command.operation.idempotent } as const
    queue.releaseKeys(queued)
    queue.setState(queued, 'deciding')
    submitAt(anchor, { ...command, operation }, (outcome) =>
      this.#end(queue, queued, clientOutcome(outcome))
    )
  }

  #end(queue: RoundQueue, queued: Queued, outcome: CommandOutcome): void {
    if (queued.state === 'ended') return
    const result = outcome.type === 'result' ? outcome.result : undefined
    if (result && needsTwoPhases(queued.command.operation.parts))
      this.#deps.counts.recordDecision(result)
    queue.setState(queued, 'ended')
    for (const done of queued.callbacks) done(outcome)
    this.#schedule(queue)
  }
}

/** Only a round with one chain may wait for a key. */
const needsOwnRound = ({ weight, waitsSince }: Queued): boolean =>
  weight === Infinity || waitsSince !== undefined

/** A chain is as old as its oldest member. Of equally old requests, pessimistic locks go first. */
function priorityOf(members: readonly Queued[]): Priority | undefined {
  let oldest: Priority | undefined
  for (const { waitsSince: time, command } of members)
    if (time !== undefined && time < (oldest?.time ?? Infinity))
      oldest = { time, id: Number.MAX_SAFE_INTEGER - originOf(command) }
  return oldest
}

/** The keys that the transaction increments in its anchor, by `keyText`. */
const countersOf = ({ command }: Queued): readonly string[] =>
  (command.operation.parts[0]?.writes ?? []).flatMap(({ type, key }) =>
    type === 'increment' ? keyText(key) : []
  )

/** The logs in which the attempts prepare, ascending. */
function logsOf(attempts: readonly Attempt[]): readonly LogId[] {
  const logs: LogId[] = []
  for (const { prepared } of attempts)
    for (const [log] of prepared) if (!logs.includes(log)) logs.push(log)
  return logs.sort((a, b) => a - b)
}

/** DECIDE runs the other parts. Digests are verified while all parts hold their intents. */
function preparedParts({ log }: Anchor, parts: readonly Part[]): readonly Part[] {
  const hasDigests = parts.some(({ checks }) => checks.some(isDigestRange))
  return hasDigests ? parts : parts.filter(({ group }) => !log.states.writes(group))
}

/** Whether the idempotency key has the answer, which a DECLINE returns without any participant. */
function isSettled({ state }: Anchor, { operation: { idempotent } }: Transact): boolean {
  return (
    idempotent !== undefined && state.idempotencyKeys.hasAnswer(idempotent.idempotency, state.time)
  )
}
