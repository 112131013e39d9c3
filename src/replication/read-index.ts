import { probe } from '../platform/code-probe.ts'
import { Histogram, RecentSpans } from '../platform/metrics.ts'
import type { GroupId, NodeId, ReplicaId } from '../protocol/ids.ts'
import type { ConfirmGroup } from '../protocol/node-messages.ts'
import type { Index, Term } from '../raft/types.ts'
import type { Replica } from './replica.ts'

export interface ReadIndexDeps {
  sendConfirm(node: NodeId, round: number, groups: readonly ConfirmGroup[]): void
}

interface IndexedRead {
  readonly index: Index
  readonly read: PendingRead
  /** That were asked for it in vain. */
  rounds: number
}

interface GroupRound {
  readonly replica: Replica
  readonly term: Term
  /** At which node which replica was asked: members may change before they answer. */
  readonly requested: Map<NodeId, ReplicaId>
  readonly acks: Set<ReplicaId>
  waits: IndexedRead[]
}

interface Round {
  readonly startedAt: number
  readonly groups: Map<GroupId, GroupRound>
}

/** A round whose answers are this late is asked anew: its frames may be lost. */
const ROUND_AGE_MS_MAX = 300
/** After so many in vain a majority may be lost: who asked should hear that in his time. */
const ROUNDS_MAX = 2

/**
 * ReadIndex (Raft thesis §6.4) for all groups of a node at once: all strong reads of a turn, of
 * whichever groups, share one numbered round, and each peer gets one question. A peer answers which
 * of the groups it cannot confirm; those do not count. Round numbers are never reused within a life
 * and travel with the boot nonce, so a late answer confirms nothing it was not asked (etcd#20418).
 */
export class ReadIndex {
  readonly #deps: ReadIndexDeps
  /** From asking to the last group's quorum, in ms: one for each round that nothing was lost of. */
  readonly latency = new Histogram()
  /** The last of these, each up to every answer. */
  readonly spans = new RecentSpans()
  /** Rounds asked. */
  rounds = 0
  /** Rounds whose answers were late, so that it was asked again. */
  retried = 0
  #nextRound = new Map<GroupId, GroupRound>()
  readonly #inFlight = new Map<number, Round>()
  #round = 0

  constructor(deps: ReadIndexDeps) {
    this.#deps = deps
  }

  /**
   * Runs `read` when it is certain that `replica` led its group at some moment after this call and
   * everything committed before the call is applied; fails it if it stops leading first.
   */
  request(replica: Replica, read: PendingRead): void {
    const { raft } = replica
    const { group } = replica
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
  }

  get waiting(): boolean {
    return this.#nextRound.size > 0
  }

  /** Ends a turn: starts a round for the reads that came in it. */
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

  /** `failed`: the groups of the round that `node` did not confirm. */
  onReply(node: NodeId, round: number, failed: ReadonlySet<GroupId>, now: number): void {
    const open = this.#inFlight.get(round)
    if (open === undefined) return
    // Before anybody is answered who would ask for it.
    this.spans.record(open.startedAt, now)
    for (const [group, part] of open.groups) {
      if (failed.has(group)) continue
      const replica = part.requested.get(node)
      if (replica !== undefined) part.acks.add(replica)
      if (this.#finishIfDone(part)) open.groups.delete(group)
    }
    if (open.groups.size > 0) return
    this.#inFlight.delete(round)
    this.latency.observe(now - open.startedAt)
  }

  /**
   * Lets go of reads nobody waits for, and asks again for what was asked too long ago. Call it a
   * few times a second.
   */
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
      probe('partition: a round of reads is asked anew')
      for (const part of open.groups.values()) this.#requeue(part)
    }
  }

  /** `replica` leads in another term now, or not at all: its reads fail here. */
  onLeadershipChanged(replica: Replica): void {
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
      probe('partition: a leader falls while its reads are confirmed')
      failAll(part)
    }
  }

  #addRequests(part: GroupRound, requested: Map<NodeId, ConfirmGroup[]>): void {
    const { replica, term } = part
    for (const member of replica.raft.configuration.members) {
      if (!member.voter || member.replica === replica.id) continue
      part.requested.set(member.node, member.replica)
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
      probe('partition: a read is given back, for nobody confirms it')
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
    if (!raft.isQuorum((replica) => part.acks.has(replica))) return false
    for (const { index, read } of part.waits) part.replica.whenApplied(index, read)
    return true
  }
}

function newGroupRound(replica: Replica, term: Term, waits: IndexedRead[]): GroupRound {
  return { replica, term, requested: new Map(), acks: new Set(), waits }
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

/**
 * Whether `replica`, asked by a leader of `asked.term`, still follows that term (or none newer).
 */
export function followsLeader({ id, raft }: Replica, requested: ConfirmGroup): boolean {
  return id === requested.to && raft.currentTerm === requested.term
}

/** A read that waits for a moment when it may look at the state. */
export interface PendingRead {
  /** That moment is now. */
  run(): void
  /** It will not come here. */
  fail(): void
  /** See Asker: neither of the two needs to be called then. */
  isExpired(now: number): boolean
}

interface ApplyWait {
  readonly index: Index
  readonly read: PendingRead
}

/** What waits at a replica for its state to come as far as was promised. */
export class ApplyWaits {
  /** In ascending order of index. */
  #awaitingApply: ApplyWait[] = []
  /** Strong reads that came before the leader committed an entry of its own term. */
  #awaitingCommit: PendingRead[] = []

  /** Runs `read` once everything up to `index` is applied. Requires: it is not yet. */
  untilApplied(index: Index, read: PendingRead): void {
    let at = this.#awaitingApply.length
    while (at > 0 && (this.#awaitingApply[at - 1]?.index ?? 0) > index) at--
    this.#awaitingApply.splice(at, 0, { index, read })
  }

  /**
   * Runs `read` once this leader has committed an entry of its own term, so that its commit index
   * is the group's (design §5 rule 4), or fails it when it stops leading before. Requires: it has
   * not yet.
   */
  untilCommitted(read: PendingRead): void {
    this.#awaitingCommit.push(read)
  }

  /** Lets go of those nobody waits for any more. Call it a few times a second. */
  dropExpired(now: number): void {
    if (this.#awaitingApply.length > 0) {
      this.#awaitingApply = this.#awaitingApply.filter(({ read }) => !read.isExpired(now))
    }
    if (this.#awaitingCommit.length > 0)
      this.#awaitingCommit = this.#awaitingCommit.filter((read) => !read.isExpired(now))
  }

  /** Everything up to `index` is applied. */
  onApplied(index: Index): void {
    let count = 0
    while (count < this.#awaitingApply.length && (this.#awaitingApply[count]?.index ?? 0) <= index)
      count++
    if (count > 0) for (const { read } of this.#awaitingApply.splice(0, count)) read.run()
  }

  /** Nothing more will be applied here. */
  failAll(): void {
    this.releaseCommitWaiters(false)
    for (const { read } of this.#awaitingApply.splice(0)) read.fail()
  }

  /** The leader committed in its term, or stopped leading before. */
  releaseCommitWaiters(inTerm: boolean): void {
    if (this.#awaitingCommit.length === 0) return
    const reads = this.#awaitingCommit
    this.#awaitingCommit = []
    probe('partition: reads waited for the first commit of a term')
    for (const read of reads) {
      if (inTerm) read.run()
      else read.fail()
    }
  }
}
