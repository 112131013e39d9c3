import { probe } from '../../base/platform/code-probe.ts'
import { Histogram, RecentSpans } from '../../base/platform/metrics.ts'
import type { Member } from '../../base/protocol/cluster-map.ts'
import type { GroupId, NodeId, ReplicaId } from '../../base/protocol/ids.ts'
import type { ConfirmGroup } from '../../base/protocol/node-messages.ts'
import type { Confirmation } from '../../base/protocol/read.ts'
import type { Index, Term } from '../raft/types.ts'
import { runUnlessDamaged } from '../state/damage.ts'
import type { ReplicaView } from './replica-view.ts'

/** A round that takes longer than this is repeated, since its frames may have been lost. */
const ROUND_AGE_MS_MAX = 300
/** A read fails after this many rounds, so that the caller has time to try another node. */
const ROUNDS_MAX = 2

export interface ReadReplica extends ReplicaView {
  readonly waits: ApplyWaits
}

interface ReadIndexDeps {
  wrapRead(replica: ReadReplica, read: PendingRead): PendingRead
  /** Makes sure that `endTurn` is called at the end of this turn. */
  scheduleTurn(): void
  sendConfirm(node: NodeId, round: number, groups: readonly ConfirmGroup[]): void
}

interface IndexedRead {
  readonly index: Index
  readonly read: PendingRead
  /** The number of rounds that have timed out for this read. */
  rounds: number
}

interface GroupRound {
  readonly replica: ReadReplica
  readonly term: Term
  /** The members when the round started. Membership may change before the replies arrive. */
  members: readonly Member[]
  readonly acks: ReplicaId[]
  waits: IndexedRead[]
}

interface Round {
  readonly startedAt: number
  readonly groups: Map<GroupId, GroupRound>
}

export interface PendingRead {
  run(): void
  /** Called instead of `run` if this replica cannot serve the read. */
  fail(): void
  /** See `Responder.isExpired`. An expired read may be dropped without `run` or `fail`. */
  isExpired(now: number): boolean
}

interface ApplyWait {
  readonly index: Index
  readonly read: PendingRead
}

/**
 * ReadIndex (Raft thesis, section 6.4) for all groups of a node. The strong reads of a turn share
 * one round with one frame per peer; a round per group would make reads as costly as writes. Each
 * round carries a unique number and a random id of this process, so a late reply cannot confirm
 * another round (etcd#20418).
 */
export class ReadIndex {
  readonly #deps: ReadIndexDeps
  /** The duration of each completed round, in ms. */
  readonly latency = new Histogram()
  /** Recent intervals from the start of a round to a reply. */
  readonly spans = new RecentSpans()
  rounds = 0
  retried = 0
  #nextRound = new Map<GroupId, GroupRound>()
  readonly #inFlight = new Map<number, Round>()
  #round = 0

  constructor(deps: ReadIndexDeps) {
    this.#deps = deps
  }

  /**
   * Runs the read once a majority has confirmed the leader after this call and everything committed
   * before the call is applied. Fails the read if leadership cannot be confirmed.
   */
  request(replica: ReadReplica, request: PendingRead): void {
    const read = this.#deps.wrapRead(replica, request)
    if (!replica.mayServe) read.fail()
    else if (replica.raft.committedInTerm) this.#enqueue(replica, read)
    else {
      replica.waits.untilCommitted({
        run: () => this.#enqueue(replica, read),
        fail: () => read.fail(),
        isExpired: (now) => read.isExpired(now)
      })
    }
  }

  #enqueue(replica: ReadReplica, read: PendingRead): void {
    const { group, raft } = replica
    let queued = this.#nextRound.get(group)
    if (queued !== undefined && queued.term !== raft.currentTerm) {
      failAll(queued)
      queued = undefined
    }
    if (queued === undefined) {
      queued = newGroupRound(replica, raft.currentTerm, [])
      this.#nextRound.set(group, queued)
    }
    queued.waits.push({ index: raft.commit, read, rounds: 0 })
    this.#deps.scheduleTurn()
  }

  /** Starts one round for the reads that arrived in this turn. */
  endTurn(now: number): void {
    if (this.#nextRound.size === 0) return
    const groups = this.#nextRound
    this.#nextRound = new Map()
    const round = ++this.#round
    const requested = new Map<NodeId, ConfirmGroup[]>()
    for (const [group, part] of groups) {
      if (this.#finishIfDone(part)) {
        groups.delete(group)
        continue
      }
      this.#addRequests(part, requested)
    }
    if (groups.size === 0) return
    this.rounds++
    this.#inFlight.set(round, { startedAt: now, groups })
    for (const [node, parts] of requested) this.#deps.sendConfirm(node, round, parts)
  }

  /** `failed` lists the groups that `node` did not confirm. */
  onReply(node: NodeId, round: number, failed: ReadonlySet<GroupId>, now: number): void {
    const open = this.#inFlight.get(round)
    if (open === undefined) return
    // Record the round's start and end before answering its reads, because the request log needs
    // these times.
    this.spans.record(open.startedAt, now)
    for (const [group, part] of open.groups) {
      if (failed.has(group)) continue
      for (const member of part.members) {
        if (member.voter && member.node === node) part.acks.push(member.replica)
      }
      if (this.#finishIfDone(part)) open.groups.delete(group)
    }
    if (open.groups.size > 0) return
    this.#inFlight.delete(round)
    this.latency.observe(now - open.startedAt)
  }

  /** Drops expired reads and repeats rounds that timed out. Call a few times a second. */
  tick(now: number): void {
    dropExpired(this.#nextRound, now)
    for (const [round, { groups }] of this.#inFlight) {
      dropExpired(groups, now)
      if (groups.size === 0) this.#inFlight.delete(round)
    }
    for (const [round, open] of this.#inFlight) {
      if (now - open.startedAt < ROUND_AGE_MS_MAX) break
      this.#inFlight.delete(round)
      this.retried++
      probe('replication: a ReadIndex round is repeated')
      for (const part of open.groups.values()) this.#requeue(part)
    }
  }

  /** Fails the reads of a term in which `replica` no longer leads. */
  onLeadershipChanged(replica: ReadReplica): void {
    const { group } = replica
    const { role, term } = replica.raft.status
    const isStale = (part: GroupRound | undefined): part is GroupRound =>
      part !== undefined && (role !== 'leader' || part.term !== term)
    const queued = this.#nextRound.get(group)
    if (isStale(queued)) {
      this.#nextRound.delete(group)
      failAll(queued)
    }
    for (const [round, open] of this.#inFlight) {
      const part = open.groups.get(group)
      if (!isStale(part)) continue
      open.groups.delete(group)
      if (open.groups.size === 0) this.#inFlight.delete(round)
      probe('replication: a leader steps down during a ReadIndex round')
      failAll(part)
    }
  }

  #addRequests(part: GroupRound, requested: Map<NodeId, ConfirmGroup[]>): void {
    const { replica, term } = part
    part.members = replica.raft.configuration.members
    for (const member of part.members) {
      if (!member.voter || member.replica === replica.id) continue
      const parts = requested.get(member.node) ?? []
      parts.push({ group: replica.group, from: replica.id, to: member.replica, term })
      requested.set(member.node, parts)
    }
  }

  #requeue(part: GroupRound): void {
    const { group } = part.replica
    const queued = this.#nextRound.get(group)
    part.waits = part.waits.filter((wait) => {
      if (++wait.rounds < ROUNDS_MAX) return true
      probe('replication: a read fails because no majority confirms it')
      wait.read.fail()
      return false
    })
    if (part.waits.length === 0) return
    if (queued === undefined) {
      const { replica, term, waits } = part
      this.#nextRound.set(group, newGroupRound(replica, term, waits))
    } else if (queued.term === part.term) queued.waits.unshift(...part.waits)
    else failAll(part)
  }

  #finishIfDone(part: GroupRound): boolean {
    const { raft } = part.replica
    const { isLeader, currentTerm } = raft
    if (!isLeader || currentTerm !== part.term) {
      failAll(part)
      return true
    }
    if (!raft.isQuorum((replica) => part.acks.includes(replica))) return false
    for (const { index, read } of part.waits) runWhenApplied(part.replica, index, read)
    return true
  }
}

function newGroupRound(replica: ReadReplica, term: Term, waits: IndexedRead[]): GroupRound {
  return { replica, term, members: [], acks: [], waits }
}

function runWhenApplied({ state, waits }: ReadReplica, index: Index, read: PendingRead): void {
  if (state.applied.index >= index) runRead(read)
  else waits.untilApplied(index, read)
}

/** A damaged row must not keep the reads of other groups from running. */
function runRead(read: PendingRead): void {
  if (!runUnlessDamaged(() => read.run())) read.fail()
}

function failAll({ waits }: GroupRound): void {
  for (const { read } of waits) read.fail()
}

function dropExpired(groups: Map<GroupId, GroupRound>, now: number): void {
  for (const [group, part] of groups) {
    part.waits = part.waits.filter(({ read }) => !read.isExpired(now))
    if (part.waits.length === 0) groups.delete(group)
  }
}

export function followsLeader({ id, raft }: ReadReplica, requested: ConfirmGroup): boolean {
  return id === requested.to && raft.currentTerm === requested.term
}

/**
 * Whether a leader may serve a read without a round. A node that forwards a read can attach what
 * its replica would answer in the round. If the two replicas are a majority and in the same term,
 * no newer leader existed when the read began.
 */
export function isConfirmedBy({ raft, state }: ReplicaView, sender: Confirmation): boolean {
  return (
    raft.committedInTerm &&
    state.applied.index >= raft.commit &&
    sender.term === raft.currentTerm &&
    raft.isQuorum((replica) => replica === sender.replica)
  )
}

export class ApplyWaits {
  /** In ascending order of index. */
  #awaitingApply: ApplyWait[] = []
  #awaitingCommit: PendingRead[] = []

  /** Runs `read` once `index` is applied. The index must not be applied yet. */
  untilApplied(index: Index, read: PendingRead): void {
    let at = this.#awaitingApply.length
    while (at > 0 && (this.#awaitingApply[at - 1]?.index ?? 0) > index) at--
    this.#awaitingApply.splice(at, 0, { index, read })
  }

  /**
   * Holds `read` until the leader commits an entry of its own term. Before that, its commit index
   * may be lower than the group's.
   */
  untilCommitted(read: PendingRead): void {
    this.#awaitingCommit.push(read)
  }

  dropExpired(now: number): void {
    if (this.#awaitingApply.length > 0) {
      this.#awaitingApply = this.#awaitingApply.filter(({ read }) => !read.isExpired(now))
    }
    if (this.#awaitingCommit.length > 0)
      this.#awaitingCommit = this.#awaitingCommit.filter((read) => !read.isExpired(now))
  }

  onApplied(index: Index): void {
    let count = 0
    while (count < this.#awaitingApply.length && (this.#awaitingApply[count]?.index ?? 0) <= index)
      count++
    if (count > 0) for (const { read } of this.#awaitingApply.splice(0, count)) runRead(read)
  }

  failAll(): void {
    this.releaseCommitWaiters(false)
    for (const { read } of this.#awaitingApply.splice(0)) read.fail()
  }

  /**
   * Releases the reads held by `untilCommitted`. Runs them if the leader has committed an entry in
   * its term (`inTerm`), and fails them otherwise.
   */
  releaseCommitWaiters(inTerm: boolean): void {
    if (this.#awaitingCommit.length === 0) return
    const reads = this.#awaitingCommit
    this.#awaitingCommit = []
    probe('replication: reads wait for the first commit of a term')
    for (const read of reads) {
      if (inTerm) read.run()
      else read.fail()
    }
  }
}
