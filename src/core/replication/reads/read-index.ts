import type { TimeDeps } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { Histogram, RecentSpans } from '../../../base/platform/metrics.ts'
import type { Member } from '../../../base/protocol/cluster/map.ts'
import type { LogId, NodeId, ReplicaId } from '../../../base/protocol/ids.ts'
import type { ConfirmGroup } from '../../../base/protocol/links/node-messages.ts'
import type { Confirmation } from '../../../base/protocol/reads/read.ts'
import { HEARTBEAT_MS, ROUND_TRIP_MS, SLOW_REPLY_MS } from '../../../base/protocol/timing.ts'
import type { Index, Term } from '../../raft/types.ts'
import { type PendingRead, runRead } from '../partition/apply-waits.ts'
import type { LogPort, ReplicaPort } from '../partition/replica-port.ts'
import type { LinkTimes } from '../time/link-times.ts'

/**
 * A round is repeated after this time, or twice its usual time, since its frames may have been
 * lost. The wait doubles with each repetition.
 */
const REPEAT_MS_MIN = ROUND_TRIP_MS
/**
 * Reads fail once a majority has sent nothing for this long, so that their callers have time to try
 * another node. Heartbeat replies arrive more often, however long their round trip is.
 */
const SILENCE_MS_MAX = 3 * HEARTBEAT_MS
/** The other voters are asked once a round has taken this many times as long as usual. */
const LATE_FACTOR = 3
const LATE_MS_MIN = 5
const LATE_MS_MAX = 50

interface ReadIndexDeps extends TimeDeps {
  readonly links: Pick<LinkTimes, 'isSilent'>
  wrapRead(replica: ReplicaPort, read: PendingRead): PendingRead
  /** Makes sure that `endTurn` is called at the end of this turn. */
  scheduleTurn(): void
  sendConfirm(node: NodeId, round: number, groups: readonly ConfirmGroup[]): void
}

/** A read of one partition. It fails if that has left the log, which another may now write. */
export class IndexedRead implements PendingRead {
  /** The commit index of the log at the time of the read. */
  index: Index = 0
  readonly #replica: ReplicaPort
  readonly #moves: number
  readonly #read: PendingRead

  constructor(replica: ReplicaPort, read: PendingRead) {
    this.#replica = replica
    this.#moves = replica.moves
    this.#read = read
  }

  run(): void {
    if (this.#replica.moves === this.#moves) this.#read.run()
    else {
      probe('replication: a partition leaves its log during a read')
      this.#read.fail()
    }
  }

  fail(): void {
    this.#read.fail()
  }

  isExpired(now: number): boolean {
    return this.#read.isExpired(now)
  }
}

/** The reads of one log that are confirmed together. It has ended when none are left. */
interface Batch {
  readonly log: LogPort
  readonly term: Term
  readonly acks: ReplicaId[]
  reads: IndexedRead[]
  /** How long the reads had waited when their round was last repeated, or 0. */
  repeatedAtAgeMs: number
}

interface Round {
  readonly startedAt: number
  /** The members that this round asked. Membership may change before the replies arrive. */
  readonly asked: Map<Batch, readonly Member[]>
  /** Whether the remaining voters have been asked, in this round or another. */
  isComplete: boolean
}

/**
 * ReadIndex (Raft thesis, section 6.4) for all logs of a node. The strong reads of a turn share one
 * round with one frame per peer; a round per log would make reads as costly as writes. A round asks
 * just a quorum, of the nodes that were the first to answer lately, and the rest if it is late.
 * Each round carries a unique number and a random id of this process, so a late reply cannot
 * confirm another round (etcd#20418).
 */
export class ReadIndex {
  readonly #deps: ReadIndexDeps
  /** The duration of each completed round, in ms. */
  readonly latency = new Histogram()
  /** Recent intervals from the start of a round to a reply. */
  readonly spans = new RecentSpans()
  rounds = 0
  retried = 0
  #nextRound = new Map<LogPort, Batch>()
  readonly #inFlight = new Map<number, Round>()
  #round = 0
  /** For each node, the last round in which a read still needed its reply. */
  readonly #neededIn = new Map<NodeId, number>()
  #usualMs = 0
  #isTimerSet = false

  constructor(deps: ReadIndexDeps) {
    this.#deps = deps
  }

  /**
   * Runs the read once a majority has confirmed the leader after this call and everything committed
   * before the call is applied. Fails the read if leadership cannot be confirmed.
   */
  request(replica: ReplicaPort, request: PendingRead): void {
    const { log } = replica
    const read = new IndexedRead(replica, this.#deps.wrapRead(replica, request))
    if (!log.mayRead) read.fail()
    else if (log.raft.committedInTerm) this.#enqueue(log, read)
    else {
      log.waits.untilCommitted({
        run: () => this.#enqueue(log, read),
        fail: () => read.fail(),
        isExpired: (now) => read.isExpired(now)
      })
    }
  }

  #enqueue(log: LogPort, read: IndexedRead): void {
    read.index = log.raft.commit
    this.#nextBatchOf(log).reads.push(read)
    this.#deps.scheduleTurn()
  }

  #nextBatchOf(log: LogPort): Batch {
    const term = log.raft.currentTerm
    const queued = this.#nextRound.get(log)
    if (queued?.term === term) return queued
    const batch = { log, term, acks: [], reads: [], repeatedAtAgeMs: 0 }
    this.#nextRound.set(log, batch)
    if (queued !== undefined) failAll(queued)
    return batch
  }

  /** Starts one round for the reads that arrived in this turn. */
  endTurn(now: number): void {
    if (this.#nextRound.size === 0) return
    const batches = this.#nextRound
    this.#nextRound = new Map()
    const asked = new Map<Batch, readonly Member[]>()
    for (const batch of batches.values()) {
      if (!this.#finishIfDone(batch)) asked.set(batch, this.#quorumOf(batch.log))
    }
    if (asked.size === 0) return
    this.rounds++
    this.#send({ startedAt: now, asked, isComplete: false })
    this.#setTimer(now)
  }

  #quorumOf(log: LogPort): readonly Member[] {
    const rankOf = ({ node }: Member): number => this.#neededIn.get(node) ?? 0
    const chosen: Member[] = []
    for (const member of otherVoters(log).sort((a, b) => rankOf(b) - rankOf(a))) {
      chosen.push(member)
      if (log.raft.isQuorum((id) => chosen.some(({ replica }) => replica === id))) break
    }
    return chosen
  }

  #send(round: Round): void {
    const number = ++this.#round
    this.#inFlight.set(number, round)
    const requests = new Map<NodeId, ConfirmGroup[]>()
    for (const [{ log, term }, members] of round.asked) {
      for (const { node, replica } of members) {
        const groups = requests.get(node) ?? []
        groups.push({ group: log.group, from: log.id, to: replica, term })
        requests.set(node, groups)
      }
    }
    for (const [node, groups] of requests) this.#deps.sendConfirm(node, number, groups)
  }

  /** One timer serves all rounds. */
  #setTimer(startedAt: number): void {
    if (this.#isTimerSet) return
    this.#isTimerSet = true
    const { clock, timers } = this.#deps
    const lateMs = Math.min(LATE_MS_MAX, Math.max(LATE_MS_MIN, LATE_FACTOR * this.#usualMs))
    timers.after(Math.max(1, Math.ceil(startedAt + lateMs - clock.monotonic())), () => {
      this.#isTimerSet = false
      for (const round of [...this.#inFlight.values()]) {
        if (round.isComplete) continue
        if (round.startedAt > startedAt) this.#setTimer(round.startedAt)
        else this.#askRest(round)
      }
    })
  }

  /**
   * Asks the voters that `round` has left out. That needs a new round, because a reply does not say
   * which groups it confirms.
   */
  #askRest(round: Round): void {
    round.isComplete = true
    const asked = new Map<Batch, readonly Member[]>()
    for (const [batch, members] of round.asked) {
      const rest = otherVoters(batch.log).filter(
        (one) => !members.some(({ replica }) => replica === one.replica)
      )
      if (rest.length > 0 && batch.reads.length > 0) asked.set(batch, rest)
    }
    if (asked.size === 0) return
    probe('replication: a late ReadIndex round asks the other voters')
    this.#send({ startedAt: round.startedAt, asked, isComplete: true })
  }

  /** `failed` lists the groups that `node` did not confirm. */
  onReply(node: NodeId, number: number, failed: ReadonlySet<LogId>, now: number): void {
    const round = this.#inFlight.get(number)
    if (round === undefined) return
    // Record the round's start and end before answering its reads, because the request log needs
    // these times.
    this.spans.record(round.startedAt, now)
    let wasNeeded = false
    for (const [batch, members] of round.asked) {
      if (batch.reads.length > 0 && !failed.has(batch.log.group)) {
        wasNeeded = true
        for (const member of members) if (member.node === node) batch.acks.push(member.replica)
        this.#finishIfDone(batch)
      }
      if (batch.reads.length === 0) round.asked.delete(batch)
    }
    if (wasNeeded) this.#neededIn.set(node, this.#round)
    if (round.asked.size > 0) return
    this.#inFlight.delete(number)
    if (!wasNeeded) return
    this.latency.observe(now - round.startedAt)
    this.#usualMs += (now - round.startedAt - this.#usualMs) / 8
  }

  /** Drops expired reads and repeats rounds that timed out. Call a few times a second. */
  tick(now: number): void {
    for (const batch of this.#nextRound.values()) dropExpired(batch, now)
    for (const [number, { asked, startedAt }] of this.#inFlight) {
      for (const batch of asked.keys()) if (!dropExpired(batch, now)) asked.delete(batch)
      if (asked.size === 0) this.#inFlight.delete(number)
      else if (now - startedAt >= REPEAT_MS_MIN) this.#onOverdue(asked.keys(), startedAt, now)
    }
  }

  /** Fails the reads of a term in which `log` no longer leads. */
  onLeadershipChanged(log: LogPort): void {
    const asked = [...this.#inFlight.values()].flatMap((round) => [...round.asked.keys()])
    for (const batch of [...this.#nextRound.values(), ...asked]) {
      if (batch.log !== log || batch.reads.length === 0 || isLeading(batch)) continue
      probe('replication: a leader steps down during a ReadIndex round')
      failAll(batch)
    }
  }

  /** The overdue round stays valid, because its frames may only be waiting behind large ones. */
  #onOverdue(batches: Iterable<Batch>, startedAt: number, now: number): void {
    const asked = new Map<Batch, readonly Member[]>()
    const ageMs = now - startedAt
    // The upper bound is needed because one pause of this process inflates the usual time.
    const repeatMs = Math.min(SLOW_REPLY_MS, Math.max(REPEAT_MS_MIN, 2 * this.#usualMs))
    for (const batch of batches) {
      if (this.#finishIfDone(batch)) continue
      if (ageMs >= SILENCE_MS_MAX && !this.#hearsQuorum(batch.log)) {
        probe('replication: a read fails because no majority confirms it')
        failAll(batch)
      } else if (ageMs >= batch.repeatedAtAgeMs * 2 && ageMs >= repeatMs) {
        batch.repeatedAtAgeMs = ageMs
        asked.set(batch, otherVoters(batch.log))
      }
    }
    if (asked.size === 0) return
    this.rounds++
    this.retried++
    probe('replication: a ReadIndex round is repeated')
    this.#send({ startedAt, asked, isComplete: true })
  }

  #hearsQuorum(log: LogPort): boolean {
    const { links } = this.#deps
    const heard = otherVoters(log).filter(({ node }) => !links.isSilent(node, SILENCE_MS_MAX))
    return log.raft.isQuorum((id) => heard.some(({ replica }) => replica === id))
  }

  #finishIfDone(batch: Batch): boolean {
    const { log, acks } = batch
    if (!isLeading(batch)) failAll(batch)
    else if (log.raft.isQuorum((replica) => acks.includes(replica))) {
      for (const read of batch.reads.splice(0)) {
        if (log.states.applied.index >= read.index) runRead(read)
        else log.waits.untilApplied(read.index, read)
      }
    }
    return batch.reads.length === 0
  }
}

const isLeading = ({ log: { raft }, term }: Batch): boolean =>
  raft.isLeader && raft.currentTerm === term

function otherVoters({ raft, id }: LogPort): Member[] {
  return raft.configuration.members.filter(({ voter, replica }) => voter && replica !== id)
}

export function failAll({ reads }: { readonly reads: PendingRead[] }): void {
  for (const read of reads.splice(0)) read.fail()
}

/** Returns whether any read is left. */
function dropExpired(batch: Batch, now: number): boolean {
  batch.reads = batch.reads.filter((read) => !read.isExpired(now))
  return batch.reads.length > 0
}

/** Whether the request is for this replica, in its current term. */
export function isAddressedInTerm({ id, raft }: LogPort, requested: ConfirmGroup): boolean {
  return id === requested.to && raft.currentTerm === requested.term
}

/**
 * Whether a leader may serve a read without a round. A node that forwards a read can attach what
 * its replica would answer in the round. If the two replicas are a majority and in the same term,
 * no newer leader existed when the read began.
 */
export function isConfirmedBy({ log }: ReplicaPort, sender: Confirmation): boolean {
  const { raft, states } = log
  return (
    raft.committedInTerm &&
    states.release === undefined &&
    states.applied.index >= raft.commit &&
    sender.term === raft.currentTerm &&
    raft.isQuorum((replica) => replica === sender.replica)
  )
}
