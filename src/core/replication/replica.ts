import type { Clock } from '../../base/platform/clock.ts'
import { probe } from '../../base/platform/code-probe.ts'
import {
  type Command,
  decodeCommand,
  encodeCommand,
  type Operation
} from '../../base/protocol/command.ts'
import { DECIDE_SINCE } from '../../base/protocol/formats.ts'
import { type GroupId, groupName, type NodeId, type ReplicaId } from '../../base/protocol/ids.ts'
import type { Part } from '../../base/protocol/transaction.ts'
import type { Raft } from '../raft/raft.ts'
import type { Index, Term } from '../raft/types.ts'
import type { ApplyResult, StateMachine } from '../state/state-machine.ts'
import type { Blocker } from '../state/transactions.ts'
import { WritePause } from './backup/write-pause.ts'
import type { GroupClock } from './log/group-clock.ts'
import type { Proposal, Proposer } from './log/proposals.ts'
import type { HostCounts } from './ports.ts'
import { LeaderReads } from './reads/leader-reads.ts'
import type { ReadIndex } from './reads/read-index.ts'
import { StalenessTracker } from './reads/staleness-tracker.ts'
import { ChunkWaits } from './redis/chunk-waits.ts'
import { ExpiryPause } from './redis/expiry-pause.ts'
import type { LogView, ReplicaView } from './replica-view.ts'
import {
  blockerOf,
  commandReply,
  decodeOrReject,
  lookupResult,
  type ReplyContent,
  type Responder,
  rejected,
  type Transact
} from './replies.ts'
import { type DiskSpace, diskSpaceRejection } from './writes/disk-space.ts'
import { HeldRequests } from './writes/held-requests.ts'
import { type IntentResolver, IntentWaits } from './writes/intent-waits.ts'
import type { LargeWrites } from './writes/large-writes.ts'
import { LockSets } from './writes/lock-sets.ts'
import { LockWaits } from './writes/lock-waits.ts'
import type { Write } from './writes/write.ts'

/** The number of entries between saved digests. All replicas save them at the same indexes. */
const CHECKPOINT_ENTRIES = 1_000
const CHECKPOINTS_MAX = 4
/**
 * How long requests may wait for a leadership transfer, a failover, a split or a merge. This is
 * below the 1 s after which callers try other nodes.
 */
export const TRANSFER_WAIT_MS_MAX = 500

/** The members of LogReplica that its partitions use. */
export interface ReplicaLog extends LogView {
  readonly damage: string | undefined
  readonly installing: boolean
  readonly leaderNode: NodeId | undefined
  readonly awaitsNewLeader: boolean
  readonly largeWrites: LargeWrites
  /** Whether damage has interrupted an entry, so that the states match no index. */
  readonly isStatePartial: boolean
  get(group: GroupId): Replica | undefined
  /** Adds a write to the next entry, or without one only asks for the entry's time. */
  add(proposer: Proposer, responder: Responder, write?: Write): Proposal
}

export interface ReplicaDeps {
  readonly clock: Clock
  readonly diskSpace: DiskSpace
  readonly counts: HostCounts
  readonly readIndex: ReadIndex
  readonly resolver: IntentResolver
  /** Returns a rejection message if the cluster's version or nodes do not allow `operation`. */
  checkOperation(operation: Operation): string | undefined
  clusterVersion(): number
  /** Called when `replica` becomes leader in a new term or stops leading. */
  onLeadershipChanged(replica: Replica): void
}

/**
 * One replica of one partition: its state, and the requests that wait for something in it. It
 * decides when a command may be proposed, and its log does the rest. The object stays the same when
 * the partition moves to another log.
 */
export class Replica implements ReplicaView, Proposer {
  readonly group: GroupId
  log: ReplicaLog
  state: StateMachine
  moves = 0
  readonly expiryPause = new ExpiryPause(this)
  /** The last proposal with a command of this partition other than a RESOLVE. */
  lastWrite: Proposal | undefined
  readonly staleness = new StalenessTracker()
  readonly checkpoints = new Checkpoints()
  readonly held: HeldRequests
  readonly intentWaits: IntentWaits
  readonly lockWaits: LockWaits
  readonly lockSets: LockSets
  readonly leaderReads: LeaderReads
  readonly writePause: WritePause
  readonly chunkWaits = new ChunkWaits(this)
  readonly #deps: ReplicaDeps
  #movedAt = Number.NEGATIVE_INFINITY
  #closedFor: string | undefined

  constructor(log: ReplicaLog, state: StateMachine, deps: ReplicaDeps) {
    this.group = state.group
    this.log = log
    this.state = state
    this.#deps = deps
    this.leaderReads = new LeaderReads(this, deps.readIndex)
    const now = (): number => deps.clock.monotonic()
    this.held = new HeldRequests(this.group, now)
    this.intentWaits = new IntentWaits(this, deps.resolver, now)
    this.writePause = new WritePause(now, this.held)
    this.lockWaits = new LockWaits(this, now, deps.counts)
    this.lockWaits.attach(state)
    this.lockSets = new LockSets(this, now)
  }

  get id(): ReplicaId {
    return this.log.id
  }

  /** The Raft node of the log. Its indexes and terms are not those of `state`. */
  get raft(): Raft {
    return this.log.raft
  }

  /** The partition's current term, which also rises when it enters another log. */
  get term(): Term {
    return this.log.states.termOf(this.group, this.raft.currentTerm)
  }

  get clock(): GroupClock {
    return this.log.clock
  }

  get damage(): string | undefined {
    return this.#closedFor ?? this.log.damage
  }

  get isLeader(): boolean {
    return this.log.isLeader
  }

  get mayServe(): boolean {
    return this.log.mayServe
  }

  get leaderNode(): NodeId | undefined {
    return this.log.leaderNode
  }

  /** Whether the keys can be read, which is not so in the middle of a chunked write. */
  get isReadable(): boolean {
    return this.hasState && this.state.chunks.pending === undefined
  }

  get hasState(): boolean {
    return this.damage === undefined && !this.log.installing && this.state.applied.index > 0
  }

  /** The watch position up to which every change is applied. Some later ones may be, too. */
  get position(): number {
    return this.state.completeUpTo
  }

  get clusterVersion(): number {
    return this.#deps.clusterVersion()
  }

  /** Whether the partition has just begun to change its leader or log, with no result yet. */
  get awaitsNewLeader(): boolean {
    if (this.log.awaitsNewLeader) return true
    if (this.raft.leader !== 0) return false
    return this.#deps.clock.monotonic() - this.#movedAt < TRANSFER_WAIT_MS_MAX
  }

  nodeOf(replica: ReplicaId): NodeId | undefined {
    return this.log.nodeOf(replica)
  }

  digestAt(index: Index): string | undefined {
    if (this.state.applied.index === index && !this.log.isStatePartial) return this.state.digest()
    return this.checkpoints.digestAt(index)
  }

  notLeader(): ReplyContent {
    const leader = this.isLeader ? '' : (this.leaderNode ?? '')
    return rejected('not_leader', `this node does not lead ${groupName(this.group)}`, { leader })
  }

  tick(): void {
    this.held.dropExpired()
    this.intentWaits.tick()
    this.lockWaits.tick()
    this.lockSets.tick()
    this.writePause.tick()
    this.chunkWaits.advance()
  }

  /**
   * Adds a command to the log's next entry. The reply is sent when the command is applied or
   * rejected, or when a leader change makes its outcome unknown. A transaction that may need two
   * phases goes to TransactionService instead.
   */
  mutate(bytes: Uint8Array, responder: Responder, decoded?: Command): void {
    const command = decoded ?? decodeOrReject(bytes, decodeCommand, responder)
    if (command !== undefined) this.#submit({ bytes, command, responder, submit: this.#submit })
  }

  readonly #submit = (write: Write): void => {
    if (this.admits(write)) this.#propose(write)
  }

  /** Whether the write may be proposed now. Otherwise it has been answered or is held. */
  admits(write: Write): boolean {
    const { command, responder } = write
    if (!this.mayServe) {
      responder.respond(this.notLeader())
      return false
    }
    if (this.clusterVersion >= DECIDE_SINCE && this.intentWaits.defers(write)) return false
    const reply = this.#replyWithoutEntry(command)
    if (reply !== undefined) {
      responder.respond(reply)
      return false
    }
    if (this.chunkWaits.defers(write)) return false
    if (this.writePause.defers(write) || this.lockSets.intercepts(write)) return false
    const blocker = blockerOf(this.state, command.operation)
    if (blocker === undefined || this.intentWaits.canFollow(blocker, responder)) return true
    this.#waitFor(blocker, write)
    return false
  }

  /** Returns the stored result of a retry, or the rejection of a command that must not run now. */
  #replyWithoutEntry(command: Command): ReplyContent | undefined {
    const storedResult = lookupResult(this.state, command)
    if (storedResult !== undefined) {
      probe('replication: a retry is answered from the session')
      return commandReply(this.state.applied.index, storedResult)
    }
    const problem = this.#deps.checkOperation(command.operation)
    if (problem !== undefined) return rejected('too_few_nodes', problem)
    const { diskSpace } = this.#deps
    const noSpace = diskSpace.isLow
      ? diskSpaceRejection(this.log, command.operation, diskSpace)
      : undefined
    return noSpace ?? this.intentWaits.rejectionOf(command.operation)
  }

  /** Replies `ok` once an entry with the current time has been applied to this partition. */
  commitTime(responder: Responder): void {
    this.log.add(this, responder)
  }

  onResult(result: ApplyResult, responder: Responder, write: Write | undefined): void {
    if (result.type === 'result') write?.onResult?.(result.result)
    if (result.type !== 'blocked' && result.type !== 'skipped')
      responder.respond(commandReply(this.state.applied.index, result))
    else if (write === undefined) responder.respond(this.notLeader())
    else if (result.type === 'blocked') this.#waitFor(result.by, write)
    else write.submit({ ...write, wasSkipped: true })
  }

  /** Call after a batch of entries that advanced this partition. */
  onApplied(): void {
    this.chunkWaits.advance()
    this.intentWaits.onApplied()
    this.lockWaits.onApplied()
    this.lockSets.advance()
  }

  /** Switches to the state of a snapshot. */
  setState(state: StateMachine): void {
    this.state = state
    this.lockWaits.attach(state)
  }

  /** Call when a snapshot has dropped the state. Reads that were deferred must not use it. */
  close(): void {
    this.#closedFor = 'the partition has left the log'
  }

  moveTo(log: ReplicaLog, wasLeader: boolean): void {
    this.log = log
    this.moves++
    this.#movedAt = this.#deps.clock.monotonic()
    if (wasLeader || log.isLeader) this.onLeadershipChanged()
  }

  onLeadershipChanged(): void {
    this.held.release('entry')
    this.held.rejectAll(this.notLeader())
    this.lockSets.rejectAll(this.notLeader())
    this.writePause.onLeadershipChanged()
    this.lockWaits.onLeadershipChanged()
    this.#deps.onLeadershipChanged(this)
  }

  #propose(write: Write): void {
    const { command } = write
    const proposal = this.log.add(this, write.responder, write)
    if (command.operation.type !== 'resolve') this.lastWrite = proposal
    this.writePause.onProposed(command.operation)
    for (const unblocked of this.lockWaits.takeUnblocked(command)) {
      if (this.lockSets.intercepts(unblocked)) continue
      this.lastWrite = this.log.add(this, unblocked.responder, unblocked)
    }
    this.lockSets.onProposed(command)
  }

  /**
   * Proposes an admitted transaction as a single command, if its partitions share this log. Like a
   * step of two-phase commit, it aborts instead of waiting for a lock set in another partition.
   */
  commitsInOneEntry(command: Transact, write: Write): boolean {
    const { responder } = write
    const { parts } = command.operation
    if (parts.length < 2 || !this.log.states.canCommit(this.group, parts)) return false
    const participants = parts.map(({ group }) => this.log.get(group) as Replica)
    if (participants.some(({ chunkWaits }) => chunkWaits.holds(write))) return true
    if (
      participants.some(
        ({ writePause, state }) => writePause.isActive || state.locks.hasLoggedLocks
      )
    )
      return false
    if (participants.some(({ lockSets }, i) => i > 0 && lockSets.keepsBack(parts[i] as Part))) {
      probe('replication: a lock set aborts a transaction within a log')
      this.mutate(
        encodeCommand({ ...command, operation: { type: 'decline', why: 'guarded' } }),
        responder
      )
      return true
    }
    for (const { intentWaits } of participants) intentWaits.onWrite()
    const proposal = this.log.add(this, responder, write)
    for (const replica of participants) replica.lastWrite = proposal
    for (const [i, { lockSets }] of participants.entries()) lockSets.onCommit(parts[i] as Part)
    return true
  }

  #waitFor(blocker: Blocker, write: Write): void {
    if ('lockedKey' in blocker) this.lockWaits.waitForUnlock(blocker.lockedKey, write)
    else this.intentWaits.waitToWrite(blocker, write)
  }
}

/** The state digests at the last few multiples of CHECKPOINT_ENTRIES. */
class Checkpoints {
  /** Oldest first. */
  readonly #digests: { readonly index: Index; readonly digest: string }[] = []

  get latest(): { readonly index: Index; readonly digest: string } | undefined {
    return this.#digests.at(-1)
  }

  digestAt(index: Index): string | undefined {
    return this.#digests.find((checkpoint) => checkpoint.index === index)?.digest
  }

  record(state: StateMachine): void {
    const { index } = state.applied
    if (index % CHECKPOINT_ENTRIES !== 0) return
    this.#digests.push({ index, digest: state.digest() })
    if (this.#digests.length > CHECKPOINTS_MAX) this.#digests.shift()
  }
}
