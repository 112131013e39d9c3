import type { Clock } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { RecentSpans } from '../../../base/platform/metrics.ts'
import {
  type GroupId,
  type LogId,
  type NodeId,
  type ReplicaId,
  SYSTEM_GROUP
} from '../../../base/protocol/ids.ts'
import type { IndexQuery, IndexReply } from '../../../base/protocol/links/node-messages.ts'
import { ABSENT_MS, CHECK_MS, REPLY_MS } from '../../../base/protocol/timing.ts'
import type { Index, Term } from '../../raft/types.ts'
import { type PendingRead, runRead } from '../partition/apply-waits.ts'
import type { LogPort, ReplicaPort } from '../partition/replica-port.ts'
import type { ReplicaObserver } from '../ports.ts'
import type { LinkTimes } from '../time/link-times.ts'
import { FollowerLag } from './follower-lag.ts'
import { failAll, IndexedRead, isAddressedInTerm, type ReadIndex } from './read-index.ts'

/**
 * Reads go to the leader at the first tick after they have waited this long for the index, plus the
 * round trip that asking the leader would take.
 */
const APPLY_MS_MAX = 50
/** Ids from this one on mark a query as idle. */
const IDLE_ID_MIN = 2 ** 48
/** From this one on, they also consent to deferral. Every other query withdraws that consent. */
const CONSENTING_ID_MIN = 2 ** 49
/** A node consents once it has served no follower read and no watch for this long. */
const UNOBSERVED_MS = 3_000

type Reply = (index: Index) => void

export class Staleness {
  /** The latest monotonic time at which the partition's state is known to have been current. */
  currentAt = Number.NEGATIVE_INFINITY
  /** Set by reads, so that the leader is queried at the next tick. */
  needsRefresh = false
}

interface MeasuredLog extends LogPort {
  readonly isDormant: boolean
  readonly leaderNode: NodeId | undefined
  get(group: GroupId): (ReplicaPort & { readonly hasState: boolean }) | undefined
  replicas(): Iterable<{ readonly staleness: Staleness }>
}

interface IndexQueriesDeps {
  readonly clock: Clock
  readonly links: LinkTimes
  readonly readIndex: ReadIndex
  readonly observer: ReplicaObserver | undefined
  logs(): Iterable<MeasuredLog>
  /** The local replica of the partition that hosts the log. */
  hostOf(log: LogId): ReplicaPort | undefined
  send(node: NodeId, query: Omit<IndexQuery, 'nonce'>): void
  reply(node: NodeId, reply: IndexReply): void
  /** Makes sure that `endTurn` is called at the end of this turn. */
  scheduleTurn(): void
  /** Has the log apply its committed entries at the end of this turn. */
  advance(log: LogId): void
}

/**
 * The strong reads of one log that arrived in one turn, or one measurement of its staleness. It has
 * ended when `reads` is empty.
 */
interface Batch {
  readonly log: LogPort
  readonly term: Term
  readonly leader: ReplicaId
  readonly isMeasurement: boolean
  readonly reads: PendingRead[]
}

interface SentBatch extends Batch {
  readonly sentAt: number
  deadline: number
}

/**
 * ReadIndex at a follower (Raft thesis, section 6.4). After the reads of a turn have arrived, it
 * asks the leader for the commit index, and serves them once it has applied that. The query itself
 * confirms the leader's term, so with three voters the leader answers without a round of its own.
 * The protocol is model-checked in test/model/follower-reads.ts.
 *
 * Staleness is measured by a strong read that reads nothing, and counts from the start of that
 * read. So neither a slow network nor a deposed leader can make a state look newer than it is.
 *
 * The queries also tell the leader whether it may defer this follower (log/thrifty-leader.ts).
 */
export class IndexQueries {
  /** Recent intervals from a query for strong reads to its reply. */
  readonly spans = new RecentSpans()
  readonly #deps: IndexQueriesDeps
  readonly #unsent = new Map<LogPort, Batch>()
  /** By query id. These wait for the reply, or for the entries up to its index. */
  readonly #sent = new Map<number, SentBatch>()
  readonly #lags = new WeakMap<LogPort, FollowerLag>()
  /** The measurement of each log that last had to wait for entries. */
  readonly #catchingUp = new WeakMap<LogPort, Batch>()
  /** On the leader: idle queries that need a ReadIndex round, and then their unsent replies. */
  readonly #idleQueries: (readonly [IndexQuery, Reply])[] = []
  readonly #idleReplies: (readonly [Index, Reply])[] = []
  #lastId = 0
  #idleDueAt = 0
  #observedAt = Number.NEGATIVE_INFINITY
  #hasConsented = false

  constructor(deps: IndexQueriesDeps) {
    this.#deps = deps
  }

  /** Runs the read once the follower has applied everything committed before this call. */
  request(replica: ReplicaPort, request: PendingRead): void {
    const batch = this.#unsent.get(replica.log) ?? this.#open(replica.log)
    if (batch === undefined) request.fail()
    else batch.reads.push(this.#indexed(replica, request))
  }

  #indexed(replica: ReplicaPort, read: PendingRead): IndexedRead {
    return new IndexedRead(replica, this.#deps.observer?.wrapRead(replica, read) ?? read)
  }

  #open(log: LogPort): Batch | undefined {
    if (this.#lagOf(log).refuses(this.#deps.clock.monotonic())) return undefined
    const batch = batchOf(log, [], false)
    this.#unsent.set(log, batch)
    this.#deps.scheduleTurn()
    return batch
  }

  #lagOf(log: LogPort): FollowerLag {
    return this.#lags.getOrInsertComputed(log, () => new FollowerLag())
  }

  endTurn(): void {
    for (const [log, batch] of this.#unsent) {
      this.#unsent.delete(log)
      this.#send(batch, ++this.#lastId, REPLY_MS * this.#deps.links.slowdown)
    }
  }

  #send(batch: Batch, id: number, timeoutMs: number): void {
    const { log, leader: to, term } = batch
    const node = hasSameLeader(batch) ? log.nodeOf(to) : undefined
    if (node === undefined) return failAll(batch)
    const sentAt = this.#deps.clock.monotonic()
    this.#sent.set(id, { ...batch, sentAt, deadline: sentAt + timeoutMs })
    this.#deps.send(node, { id, group: log.group, from: log.id, to, term })
  }

  /**
   * Measures the logs that are being read. All others are measured together, at a tick with
   * heartbeats, so that their queries need no network write of their own.
   */
  #measureLogs(now: number, isHeartbeatTick: boolean): void {
    const includesIdle = isHeartbeatTick && now >= this.#idleDueAt
    if (includesIdle) this.#idleDueAt = now + CHECK_MS
    for (const log of this.#deps.logs()) {
      const host = workingHostOf(log)
      if (host === undefined) continue
      let isIdle = true
      for (const { staleness } of log.replicas()) {
        isIdle &&= !staleness.needsRefresh
        staleness.needsRefresh = false
      }
      if (isIdle && !includesIdle) continue
      if (log.isLeader) this.#deps.readIndex.request(host, measurementOf(log, now))
      else if (!isIdle) this.#measure(log, host, 0)
      else if (log.group === SYSTEM_GROUP || now - this.#observedAt < UNOBSERVED_MS)
        this.#measure(log, host, IDLE_ID_MIN)
      else {
        this.#hasConsented = true
        this.#measure(log, host, CONSENTING_ID_MIN)
      }
    }
  }

  #measure(log: MeasuredLog, host: ReplicaPort, idMin: number): void {
    const read = this.#indexed(host, measurementOf(log, this.#deps.clock.monotonic()))
    this.#send(batchOf(log, [read], true), idMin + ++this.#lastId, ABSENT_MS)
  }

  /** Call when a read or a watch arrives. The leaders then send what they have deferred. */
  withdrawConsent(): void {
    if (!this.#hasConsented) return
    this.#hasConsented = false
    this.#observedAt = this.#deps.clock.monotonic()
    for (const log of this.#deps.logs()) {
      const host = workingHostOf(log)
      if (host !== undefined && !log.isLeader) this.#measure(log, host, IDLE_ID_MIN)
    }
    this.#deps.scheduleTurn()
  }

  onQuery(node: NodeId, query: IndexQuery): void {
    const { nonce, id, group, from } = query
    const log = this.#deps.hostOf(group)?.log
    if (log !== undefined && isAddressedInTerm(log, query)) {
      log.raft.step({ type: 'deferral-consent', from, consents: id >= CONSENTING_ID_MIN })
      if (log.raft.hasWork) this.#deps.advance(group)
    }
    this.answer(query, (index) => this.#deps.reply(node, { nonce, id, index }), id >= IDLE_ID_MIN)
  }

  /** The leader's side. `reply` gets the commit index, or 0 if it cannot confirm that it leads. */
  answer(query: IndexQuery, reply: Reply, isIdle = false): void {
    const { readIndex, observer } = this.#deps
    const host = this.#deps.hostOf(query.group)
    if (!host?.log.mayRead || !isAddressedInTerm(host.log, query)) return reply(0)
    const { raft } = host.log
    if (!raft.committedInTerm) return reply(0)
    const { commit } = raft
    observer?.onConfirm(host.log, query)
    if (raft.isQuorum((replica) => replica === query.from)) return reply(commit)
    if (isIdle) this.#idleQueries.push([query, reply])
    else
      readIndex.request(host, {
        run: () => reply(commit),
        fail: () => reply(0),
        isExpired: () => false
      })
  }

  /**
   * The round for idle queries shares its network writes with the heartbeats. A round for each
   * query would reach most peers, so the writes of an idle node would grow with the square of the
   * cluster's size. The replies wait for each other, but at most until the next tick.
   */
  #answerIdleQueries(): void {
    let awaited = this.#idleQueries.length
    for (const [query, reply] of this.#idleQueries.splice(0)) {
      this.answer(query, (index) => {
        this.#idleReplies.push([index, reply])
        if (--awaited === 0) this.#sendIdleReplies()
      })
    }
  }

  #sendIdleReplies(): void {
    for (const [index, reply] of this.#idleReplies.splice(0)) reply(index)
  }

  onReply(id: number, index: Index): void {
    const batch = this.#sent.get(id)
    if (batch === undefined) return
    const { log, term, sentAt, isMeasurement } = batch
    const { clock } = this.#deps
    const repliedAt = clock.monotonic()
    if (!isMeasurement) this.spans.record(sentAt, repliedAt)
    const fail = (): void => this.#fail(id, batch)
    const run = (): void => {
      // A snapshot can release the partitions without the entry that their replicas would notice.
      if (log.states.release !== undefined) return fail()
      this.#sent.delete(id)
      const now = clock.monotonic()
      if (!isMeasurement) this.#lagOf(log).onServed(repliedAt - sentAt, now - repliedAt, now)
      for (const read of batch.reads.splice(0)) runRead(read)
    }
    if (index === 0) return fail()
    if (log.states.applied.index >= index) return run()
    if (isMeasurement) {
      // However far a follower lags, it learns its staleness. One waiting measurement is enough.
      if (this.#catchingUp.get(log)?.reads.length) return fail()
      this.#catchingUp.set(log, batch)
      batch.deadline = Number.POSITIVE_INFINITY
    } else {
      probe('replication: a strong read waits for a follower to catch up')
      batch.deadline = repliedAt + APPLY_MS_MAX + (repliedAt - sentAt)
      log.raft.deliverInBatches(false)
    }
    log.waits.untilApplied(index, { run, fail, isExpired: () => batch.reads.length === 0 })
    log.raft.step({ type: 'committed', index, term })
    this.#deps.advance(log.group)
  }

  tick(now: number, isHeartbeatTick: boolean, isObserved: boolean): void {
    if (isObserved) {
      this.#observedAt = now
      this.withdrawConsent()
    }
    this.failOverdue(now)
    this.#measureLogs(now, isHeartbeatTick)
    this.#sendIdleReplies()
    if (isHeartbeatTick) this.#answerIdleQueries()
  }

  /** Fails the reads that are late or have lost their leader. */
  failOverdue(now: number): void {
    for (const [id, batch] of this.#sent) {
      if (!hasSameLeader(batch)) this.#fail(id, batch)
      else if (now >= batch.deadline) {
        if (!batch.isMeasurement) {
          probe('replication: a strong read times out on a follower')
          this.#lagOf(batch.log).onLate(now)
        }
        this.#fail(id, batch)
      }
    }
  }

  #fail(id: number, batch: Batch): void {
    this.#sent.delete(id)
    failAll(batch)
  }
}

/** A follower's query confirms the leader's term, so only a working replica may send one. */
function workingHostOf(log: MeasuredLog): ReplicaPort | undefined {
  const host = log.get(log.group)
  return host?.hasState && !log.isDormant && log.leaderNode !== undefined ? host : undefined
}

function batchOf(log: LogPort, reads: PendingRead[], isMeasurement: boolean): Batch {
  return { log, term: log.raft.currentTerm, leader: log.raft.leader, isMeasurement, reads }
}

/**
 * It counts for the partitions that are in the log when it runs. One that has left meanwhile may
 * have newer writes in its new log. A failure is ignored, because measurements are repeated.
 */
function measurementOf(log: MeasuredLog, startedAt: number): PendingRead {
  const run = (): void => {
    for (const { staleness } of log.replicas())
      staleness.currentAt = Math.max(staleness.currentAt, startedAt)
  }
  return { run, fail: () => {}, isExpired: (now) => now > startedAt + ABSENT_MS }
}

const hasSameLeader = ({ log: { raft }, term, leader }: Batch): boolean =>
  leader !== 0 && raft.leader === leader && raft.currentTerm === term
