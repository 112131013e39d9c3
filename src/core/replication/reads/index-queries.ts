import type { Clock } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { RecentSpans } from '../../../base/platform/metrics.ts'
import type { LogId, NodeId, ReplicaId } from '../../../base/protocol/ids.ts'
import type { IndexQuery } from '../../../base/protocol/node-messages.ts'
import type { Index, Term } from '../../raft/types.ts'
import type { LinkTimes } from '../link-times.ts'
import type { ReplicaObserver } from '../ports.ts'
import type { LogView, ReplicaView } from '../replica-view.ts'
import { type PendingRead, runRead } from './apply-waits.ts'
import { FollowerLag } from './follower-lag.ts'
import { failAll, IndexedRead, isAddressedInTerm, type ReadIndex } from './read-index.ts'

/**
 * After this time, or longer on long links, the query counts as lost. Callers then try another node
 * anyway.
 */
const REPLY_MS_MAX = 1_000
/**
 * Reads go to the leader at the first tick after they have waited this long for the index, plus the
 * round trip that asking the leader would take.
 */
const APPLY_MS_MAX = 50

interface IndexQueriesDeps {
  readonly clock: Clock
  readonly links: LinkTimes
  readonly readIndex: ReadIndex
  readonly observer: ReplicaObserver | undefined
  /** The local replica of the partition that hosts the log. */
  hostOf(log: LogId): ReplicaView | undefined
  send(node: NodeId, query: Omit<IndexQuery, 'nonce'>): void
  /** Makes sure that `endTurn` is called at the end of this turn. */
  scheduleTurn(): void
  /** Has the log apply its committed entries at the end of this turn. */
  advance(log: LogId): void
}

/** The reads of one log that arrived in one turn. It has ended when none are left. */
interface Batch {
  readonly log: LogView
  readonly term: Term
  readonly leader: ReplicaId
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
 */
export class IndexQueries {
  /** Recent intervals from a query to its reply. */
  readonly spans = new RecentSpans()
  readonly #deps: IndexQueriesDeps
  readonly #unsent = new Map<LogView, Batch>()
  /** By query id. These wait for the reply, or for the entries up to its index. */
  readonly #sent = new Map<number, SentBatch>()
  readonly #lags = new WeakMap<LogView, FollowerLag>()
  #lastId = 0

  constructor(deps: IndexQueriesDeps) {
    this.#deps = deps
  }

  /** Runs the read once the follower has applied everything committed before this call. */
  request(replica: ReplicaView, request: PendingRead): void {
    const { log } = replica
    const read = this.#deps.observer?.wrapRead(replica, request) ?? request
    const batch = this.#unsent.get(log) ?? this.#open(log)
    if (batch === undefined) read.fail()
    else batch.reads.push(new IndexedRead(replica, read))
  }

  #open(log: LogView): Batch | undefined {
    if (this.#lagOf(log).refuses(this.#deps.clock.monotonic())) return undefined
    const { currentTerm: term, leader } = log.raft
    const batch = { log, term, leader, reads: [] }
    this.#unsent.set(log, batch)
    this.#deps.scheduleTurn()
    return batch
  }

  #lagOf(log: LogView): FollowerLag {
    const lag = this.#lags.get(log) ?? new FollowerLag()
    this.#lags.set(log, lag)
    return lag
  }

  endTurn(): void {
    for (const [log, batch] of this.#unsent) {
      this.#unsent.delete(log)
      const { leader: to, term } = batch
      const node = hasSameLeader(batch) ? log.nodeOf(to) : undefined
      if (node === undefined) failAll(batch)
      else {
        const sentAt = this.#deps.clock.monotonic()
        const deadline = sentAt + REPLY_MS_MAX * this.#deps.links.slowdown
        this.#sent.set(++this.#lastId, { ...batch, sentAt, deadline })
        this.#deps.send(node, { id: this.#lastId, group: log.group, from: log.id, to, term })
      }
    }
  }

  /** The leader's side. `reply` gets the commit index, or 0 if it cannot confirm that it leads. */
  answer(query: IndexQuery, reply: (index: Index) => void): void {
    const { readIndex, observer } = this.#deps
    const host = this.#deps.hostOf(query.group)
    if (!host?.mayServe || !isAddressedInTerm(host.log, query)) return reply(0)
    const { raft } = host.log
    if (!raft.committedInTerm) return reply(0)
    const { commit } = raft
    observer?.onConfirm(host.log, query)
    if (raft.isQuorum((replica) => replica === query.from)) return reply(commit)
    readIndex.request(host, {
      run: () => reply(commit),
      fail: () => reply(0),
      isExpired: () => false
    })
  }

  onReply(id: number, index: Index): void {
    const batch = this.#sent.get(id)
    if (batch === undefined) return
    const { log, term, sentAt } = batch
    const { clock } = this.#deps
    const repliedAt = clock.monotonic()
    this.spans.record(sentAt, repliedAt)
    const fail = (): void => this.#fail(id, batch)
    const run = (): void => {
      // A snapshot can release the partitions without the entry that their replicas would notice.
      if (log.states.release !== undefined) return fail()
      this.#sent.delete(id)
      const now = clock.monotonic()
      this.#lagOf(log).onServed(repliedAt - sentAt, now - repliedAt, now)
      for (const read of batch.reads.splice(0)) runRead(read)
    }
    if (index === 0) return fail()
    if (log.states.applied.index >= index) return run()
    probe('replication: a strong read waits for a follower to catch up')
    batch.deadline = repliedAt + APPLY_MS_MAX + (repliedAt - sentAt)
    log.waits.untilApplied(index, { run, fail, isExpired: () => batch.reads.length === 0 })
    log.raft.step({ type: 'committed', index, term })
    log.raft.deliverInBatches(false)
    this.#deps.advance(log.group)
  }

  /** Fails the reads that are late or have lost their leader. Call a few times a second. */
  tick(now: number): void {
    for (const [id, batch] of this.#sent) {
      if (!hasSameLeader(batch)) this.#fail(id, batch)
      else if (now >= batch.deadline) {
        probe('replication: a strong read times out on a follower')
        this.#lagOf(batch.log).onLate(now)
        this.#fail(id, batch)
      }
    }
  }

  #fail(id: number, batch: Batch): void {
    this.#sent.delete(id)
    failAll(batch)
  }
}

const hasSameLeader = ({ log: { raft }, term, leader }: Batch): boolean =>
  leader !== 0 && raft.leader === leader && raft.currentTerm === term
