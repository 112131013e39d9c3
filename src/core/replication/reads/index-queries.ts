import type { Clock } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { LogId, NodeId, ReplicaId } from '../../../base/protocol/ids.ts'
import type { IndexQuery } from '../../../base/protocol/node-messages.ts'
import type { Index, Term } from '../../raft/types.ts'
import type { ReplicaObserver } from '../ports.ts'
import type { LogView, ReplicaView } from '../replica-view.ts'
import { type PendingRead, runRead } from './apply-waits.ts'
import { failAll, IndexedRead, isAddressedInTerm, type ReadIndex } from './read-index.ts'

/** After this time the query counts as lost. Callers then try another node anyway. */
const REPLY_MS_MAX = 1_000
/** A follower that takes longer than this to apply the index is lagging. */
const APPLY_MS_MAX = 50
/** After either delay, the follower refuses strong reads for this long. */
const REFUSAL_MS = 2_000

interface IndexQueriesDeps {
  readonly clock: Clock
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
  deadline: number
}

/**
 * ReadIndex at a follower (Raft thesis, section 6.4). After the reads of a turn have arrived, it
 * asks the leader for the commit index, and serves them once it has applied that. The query itself
 * confirms the leader's term, so with three voters the leader answers without a round of its own.
 * The protocol is model-checked in test/model/follower-reads.ts.
 */
export class IndexQueries {
  readonly #deps: IndexQueriesDeps
  readonly #unsent = new Map<LogView, Batch>()
  /** By query id. These wait for the reply, or for the entries up to its index. */
  readonly #sent = new Map<number, Batch>()
  readonly #refusesUntil = new WeakMap<LogView, number>()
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
    const now = this.#deps.clock.monotonic()
    if (now < (this.#refusesUntil.get(log) ?? now)) return undefined
    const { currentTerm: term, leader } = log.raft
    const batch = { log, term, leader, reads: [], deadline: now + REPLY_MS_MAX }
    this.#unsent.set(log, batch)
    this.#deps.scheduleTurn()
    return batch
  }

  endTurn(): void {
    for (const [log, batch] of this.#unsent) {
      this.#unsent.delete(log)
      const { leader: to, term } = batch
      const node = hasSameLeader(batch) ? log.nodeOf(to) : undefined
      if (node === undefined) failAll(batch)
      else {
        this.#sent.set(++this.#lastId, batch)
        this.#deps.send(node, { id: this.#lastId, group: log.group, from: log.id, to, term })
      }
    }
  }

  /** The leader's side. `reply` gets the commit index, or 0 if this node cannot vouch for one. */
  answer(query: IndexQuery, reply: (index: Index) => void): void {
    const { readIndex, observer } = this.#deps
    const host = this.#deps.hostOf(query.group)
    if (!host?.mayServe || !isAddressedInTerm(host.log, query)) return reply(0)
    const { raft } = host.log
    if (!raft.committedInTerm) return reply(0)
    const { commit } = raft
    observer?.onConfirm(host.log, query)
    if (raft.isQuorum((replica) => replica === query.from)) return reply(commit)
    readIndex.request(host, { run: () => reply(commit), fail: () => reply(0), isExpired: NEVER })
  }

  onReply(id: number, index: Index): void {
    const batch = this.#sent.get(id)
    if (batch === undefined) return
    const { log, term } = batch
    const fail = (): void => this.#fail(id, batch)
    const run = (): void => {
      // A snapshot can release the partitions without the entry that their replicas would notice.
      if (log.states.release !== undefined) return fail()
      this.#sent.delete(id)
      for (const read of batch.reads.splice(0)) runRead(read)
    }
    if (index === 0) return fail()
    if (log.states.applied.index >= index) return run()
    probe('replication: a strong read waits for a follower to catch up')
    batch.deadline = this.#deps.clock.monotonic() + APPLY_MS_MAX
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
        this.#refusesUntil.set(batch.log, now + REFUSAL_MS)
        this.#fail(id, batch)
      }
    }
  }

  #fail(id: number, batch: Batch): void {
    this.#sent.delete(id)
    failAll(batch)
  }
}

const NEVER = (): boolean => false

const hasSameLeader = ({ log: { raft }, term, leader }: Batch): boolean =>
  leader !== 0 && raft.leader === leader && raft.currentTerm === term
