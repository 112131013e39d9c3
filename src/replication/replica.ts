import { assert } from '../platform/assert.ts'
import { probe } from '../platform/code-probe.ts'
import type { Placement } from '../protocol/cluster-map.ts'
import type { GroupId, NodeId, ReplicaId } from '../protocol/ids.ts'
import type { Raft } from '../raft/raft.ts'
import type { Entry, Index, Input, Message, Ready, Term } from '../raft/types.ts'
import { encodeBody } from '../state/log-entry.ts'
import type { ApplyResult, StateMachine } from '../state/state-machine.ts'
import type { Blocker } from '../state/transactions.ts'
import {
  blockerOf,
  commandReply,
  isMultiGroup,
  lookupResult,
  type ReplyContent,
  type Responder,
  readCommand,
  rejected,
  unknown
} from './commands.ts'
import { diskSpaceRejection, mustDropAppend } from './disk-space.ts'
import { GroupClock, StalenessTracker } from './group-clock.ts'
import { IntentWaits } from './intent-waits.ts'
import { LeaderReads } from './leader-reads.ts'
import { LockWaits } from './lock-waits.ts'
import type { PersistBatch, ReplicaDeps } from './ports.ts'
import { Gathering, Pending } from './proposals.ts'
import { ApplyWaits, type PendingRead } from './read-index.ts'

/** An entry carries at most this much, unless one command alone is larger. */
const ENTRY_BYTES_MAX = 512 * 1024

/**
 * One replica of one group: obeys its Raft in the order Ready demands, applies what is committed,
 * and answers those who wait. Synchronous; the host ends its turns.
 */
export class Replica {
  readonly group: GroupId
  readonly id: ReplicaId
  readonly raft: Raft
  readonly locations: ReplicaLocations
  readonly waits = new ApplyWaits()
  readonly clock: GroupClock
  readonly staleness = new StalenessTracker()
  state: StateMachine
  readonly checkpoints = new Checkpoints()
  readonly intentWaits: IntentWaits
  readonly lockWaits: LockWaits
  readonly #deps: ReplicaDeps
  readonly #pending = new Pending()
  readonly #gathering = new Gathering()
  readonly #leaderReads: LeaderReads
  readonly #unsynced = new UnsyncedBatches()
  #lastLeaderTerm: Term = 0
  #hasSeenLeader = false
  #damage: string | undefined
  /** While a received snapshot takes the state's place, committed entries wait here. */
  #installing: Entry[] | undefined

  constructor(
    options: { readonly placement: Placement; readonly id: ReplicaId },
    raft: Raft,
    state: StateMachine,
    deps: ReplicaDeps
  ) {
    this.group = options.placement.group
    this.id = options.id
    this.raft = raft
    this.locations = new ReplicaLocations(raft, options.placement)
    this.state = state
    this.#deps = deps
    this.clock = new GroupClock(deps.clock, deps.trusted, state.time)
    this.#leaderReads = new LeaderReads(this, deps)
    const now = (): number => deps.clock.monotonic()
    this.intentWaits = new IntentWaits(this, deps.resolver, now)
    this.lockWaits = new LockWaits(this, now, deps.counts)
    this.lockWaits.attach(state)
  }

  /**
   * Whether there is a state to read: one that is damaged, not there yet or about to go is none.
   */
  get isReadable(): boolean {
    const { damage, installing, state } = this
    return damage === undefined && !installing && state.applied.index > 0
  }

  /** Whether this group has had a leader that we know of since start. */
  get hasSeenLeader(): boolean {
    return this.#hasSeenLeader
  }

  /** Why this replica no longer serves: its state cannot be trusted. */
  get damage(): string | undefined {
    return this.#damage
  }

  /** Serves and leads no more in this life; goes on to vote and to keep the log for the others. */
  markDamaged(reason: string): void {
    this.#damage ??= reason
    this.stepDown()
  }

  /** The digest of the state at `index`, if it is still known. */
  digestAt(index: Index): string | undefined {
    if (this.state.applied.index === index) return this.state.digest()
    return this.checkpoints.digestAt(index)
  }

  get isLeader(): boolean {
    return this.raft.isLeader
  }

  /** The node that leads, as far as known here. */
  get leaderNode(): NodeId | undefined {
    const { leader } = this.raft
    return leader === 0 ? undefined : this.nodeOf(leader)
  }

  nodeOf(replica: ReplicaId): NodeId | undefined {
    return this.locations.nodeOf(replica)
  }

  tick(): void {
    if (this.#damage !== undefined) {
      // Without ticks it never campaigns; a transfer can still make it leader for a moment.
      if (this.isLeader) this.stepDown()
      return
    }
    this.raft.step({ type: 'tick' })
    this.#afterStep()
  }

  /** The leader's process is gone: see Raft's 'leader-gone'. */
  leaderGone(): void {
    this.raft.step({ type: 'leader-gone' })
    this.#deps.markDirty(this)
  }

  stepDown(): void {
    this.raft.step({ type: 'step-down' })
    this.#deps.markDirty(this)
  }

  transfer(to: ReplicaId): void {
    this.raft.step({ type: 'transfer', to })
    this.#deps.markDirty(this)
  }

  receive(from: NodeId, message: Message): void {
    if (message.to !== this.id) return
    // A replica whose state is wrong must not be made leader by a transfer.
    if (this.#damage !== undefined && message.type === 'timeout-now') return
    // As if it was lost: the leader goes on without us, as long as a majority has room.
    if (mustDropAppend(this, message, this.#deps.diskSpace)) return
    this.locations.record(message.from, from)
    this.raft.step({ type: 'receive', message })
    this.#afterStep()
  }

  onPersisted(batch: PersistBatch): void {
    const { hardState, index, term, messages } = batch
    this.#unsynced.onSynced(batch)
    this.raft.step({ type: 'persisted', hardState, index, term })
    for (const message of messages) this.#send(message)
    this.#afterStep()
  }

  /**
   * A mutation from a router. Answers when its fate is known or can no longer be learnt; one whose
   * asker is over by the end of the turn is not proposed.
   */
  mutate(bytes: Uint8Array, responder: Responder): void {
    if (!this.#mayServe()) {
      responder.respond(this.notLeader())
      return
    }
    const command = readCommand(bytes, responder)
    if (command === undefined) return
    const storedResult = lookupResult(this.state, command)
    if (storedResult !== undefined) {
      probe('partition: answers a copy from the session')
      responder.respond(commandReply(this.state.applied.index, storedResult))
      return
    }
    const checkOperation = this.#deps.checkOperation(command.operation)
    if (checkOperation !== undefined) {
      responder.respond(rejected('too_few_nodes', checkOperation))
      return
    }
    const { diskSpace } = this.#deps
    const rejection = diskSpace.isLow
      ? diskSpaceRejection(this, command.operation.type, diskSpace)
      : undefined
    if (rejection !== undefined) {
      responder.respond(rejection)
      return
    }
    const blocker = blockerOf(this.state, command.operation)
    if (blocker !== undefined) this.#waitFor(blocker, bytes, responder)
    else if (isMultiGroup(command)) this.#deps.coordinate(this, command, responder)
    else {
      this.#gather(bytes, responder)
      for (const write of this.lockWaits.takeUnblocked(command)) {
        this.#gather(write.bytes, write.responder)
      }
    }
  }

  #gather(bytes: Uint8Array, responder: Responder): void {
    this.#gathering.add(bytes, responder)
    if (this.#gathering.bytes >= ENTRY_BYTES_MAX) this.#proposeGathered()
    this.#deps.markDirty(this)
  }

  /** Again once that is over which stands in the way. */
  #waitFor(blocker: Blocker, bytes: Uint8Array, responder: Responder): void {
    if ('lockedKey' in blocker)
      this.lockWaits.waitForUnlock(blocker.lockedKey, { bytes, responder })
    else this.intentWaits.wait(blocker, responder, () => this.mutate(bytes, responder))
  }

  /** Runs `read` once everything up to `index` is applied. */
  whenApplied(index: Index, read: PendingRead): void {
    if (this.state.applied.index >= index) read.run()
    else this.waits.untilApplied(index, read)
  }

  /** See StrongReads. */
  answerRead(key: Uint8Array, responder: Responder): void {
    this.#leaderReads.answer(key, responder)
  }

  /** A strong read, from its beginning. */
  readStrong(key: Uint8Array, responder: Responder): void {
    this.#deps.readStrong(this, key, responder)
  }

  /** Ends a turn: proposes what was gathered and obeys Raft until it has nothing more to say. */
  advance(): void {
    this.#proposeGathered()
    this.#proposeTick()
    for (;;) {
      const ready = this.raft.ready()
      if (ready === undefined) break
      this.#handleReady(ready)
    }
    this.#checkLeadership()
    if (this.raft.committedInTerm) this.waits.releaseCommitWaiters(true)
  }

  get installing(): boolean {
    return this.#installing !== undefined
  }

  /** Committed entries are held back until `finishInstall`; reads go on with the old state. */
  beginInstall(): void {
    assert(this.#installing === undefined, 'two snapshots at once')
    this.#installing = []
  }

  /** The state is now `state`, from the snapshot that Raft hears of by `received`. */
  finishInstall(
    state: StateMachine,
    received: Extract<Input, { readonly type: 'snapshot-received' }>
  ): void {
    const deferred = this.#installing
    assert(deferred !== undefined, 'no snapshot is being installed')
    this.#installing = undefined
    this.state = state
    this.lockWaits.attach(state)
    this.raft.step(received)
    this.#apply(deferred.filter((entry) => entry.index > state.applied.index))
    this.#deps.markDirty(this)
  }

  onSnapshotSent(to: ReplicaId, ok: boolean, index: Index): void {
    this.raft.step({ type: 'snapshot-sent', to, ok, index })
    this.#deps.markDirty(this)
  }

  /** Whether strong requests may be served by this replica now. */
  #mayServe(): boolean {
    const { isLeader, transferring } = this.raft
    return isLeader && !transferring && this.#damage === undefined
  }

  /** That we do not lead, and who may. */
  notLeader(): ReplyContent {
    const leader = this.isLeader ? '' : (this.leaderNode ?? '')
    return rejected('not_leader', `this node does not lead group ${this.group}`, { leader })
  }

  #proposeGathered(): void {
    const taken = this.#gathering.take(this.#deps.clock.monotonic())
    if (taken === undefined) return
    const waiting = {
      applied: (index: Index, answers: readonly ApplyResult[]) =>
        taken.answer(index, answers, (blocker, command, responder) =>
          this.#waitFor(blocker, command, responder)
        ),
      lost: () =>
        taken.answerAll(unknown(`the leader of group ${this.group} stepped down before it knew`))
    }
    this.#propose(taken.commands, waiting, (answer) => taken.answerAll(answer))
  }

  #proposeTick(): void {
    const reads = this.#leaderReads.takeExpired()
    if (reads === undefined) return
    const applied = (index: Index): void => reads.answer(index, this.state)
    const failed = (): void => reads.refuse(this.notLeader())
    this.#propose([], { applied, lost: failed }, reads.refuse)
  }

  #propose(
    commands: readonly Uint8Array[],
    waiting: Parameters<Pending['add']>[2],
    refused: (answer: ReturnType<typeof rejected>) => void
  ): void {
    this.#checkLeadership()
    const clusterVersion = this.#deps.clusterVersion()
    const proposed = this.raft.propose(encodeBody(this.clock.now(), commands, clusterVersion))
    if (!proposed.accepted) {
      const full = `group ${this.group} has too much uncommitted`
      const overloaded = proposed.reason === 'overloaded'
      const more = { waitMs: 100, applied: this.state.applied.index }
      refused(overloaded ? rejected('overloaded', full, more) : this.notLeader())
      return
    }
    this.#deps.onProposed(commands.length)
    this.#pending.add(proposed.index, proposed.term, waiting)
  }

  #handleReady(ready: Ready): void {
    const { log, observer } = this.#deps
    observer?.onReady(this, ready)
    const { reset, entries, hardState, messagesAfterPersist } = ready
    if (reset !== undefined) log.reset(this.group, reset)
    if (entries.length > 0) log.append(this.group, entries)
    if (hardState !== undefined) log.setHardState(this.group, hardState)
    for (const message of ready.messages) this.#send(message)
    const batch = this.#unsynced.add(ready)
    if (batch !== undefined) this.#deps.persist(this, batch)
    else
      for (const message of this.#unsynced.deferUntilSynced(messagesAfterPersist))
        this.#send(message)
    if (ready.snapshotsNeeded.length > 0) {
      this.#deps.snapshotsNeeded(this, ready.snapshotsNeeded)
    }
    if (ready.committed.length > 0) this.#apply(ready.committed)
  }

  #apply(entries: readonly Entry[]): void {
    if (this.#installing !== undefined) {
      probe('partition: entries are committed while a snapshot is put in')
      this.#installing.push(...entries)
      return
    }
    const { expiredCount } = this.state.expiries
    for (const entry of entries) {
      const { index, term, kind, data } = entry
      if (kind === 'command') {
        const answers = this.state.apply(index, term, data)
        this.#deps.observer?.onExecuted(this, entry, answers)
        this.#pending.settle(index, term, answers)
      } else {
        if (kind === 'configuration') this.state.setConfiguration(data, index)
        this.state.skip(index, term)
        this.#pending.settle(index, term, [])
      }
      this.checkpoints.record(index, this.state)
    }
    this.#deps.counts.keysExpired += this.state.expiries.expiredCount - expiredCount
    this.clock.observe(this.state.time)
    this.#deps.onApplied(this, entries)
    this.intentWaits.onApplied()
    this.lockWaits.onApplied()
    this.waits.onApplied(this.state.applied.index)
  }

  /** The term we lead in; 0: we do not. */
  get #leaderTerm(): Term {
    return this.raft.isLeader ? this.raft.currentTerm : 0
  }

  /** Raft took an input: the end of the turn is for those to whom it meant something. */
  #afterStep(): void {
    const hasChanged =
      this.#leaderTerm !== this.#lastLeaderTerm || (!this.#hasSeenLeader && this.raft.leader !== 0)
    if (hasChanged || this.raft.hasWork) this.#deps.markDirty(this)
  }

  #checkLeadership(): void {
    if (this.raft.leader !== 0) this.#hasSeenLeader = true
    const term = this.#leaderTerm
    if (term === this.#lastLeaderTerm) return
    this.#lastLeaderTerm = term
    // Whatever an earlier term of ours appended, its fate is decided by another leader now.
    this.#pending.loseAll()
    this.waits.releaseCommitWaiters(false)
    this.intentWaits.rejectAll(this.notLeader())
    this.lockWaits.onLeadershipChanged()
    this.#deps.onLeadershipChanged(this)
  }

  #send(message: Message): void {
    const node = this.nodeOf(message.to)
    if (node !== undefined) this.#deps.send(node, this.group, message)
  }
}

const NONE: readonly Message[] = []

/** What one replica handed to the log and is not durable yet, oldest first. */
export class UnsyncedBatches {
  readonly #batches: PersistBatch[] = []

  /**
   * What `ready` has to be made durable, with the messages that wait for it; undefined: nothing.
   */
  add({ reset, entries, hardState, messagesAfterPersist }: Ready): PersistBatch | undefined {
    if (reset === undefined && entries.length === 0 && hardState === undefined) return undefined
    const last = entries[entries.length - 1] ?? reset
    const batch: PersistBatch = {
      hardState,
      index: last?.index ?? 0,
      term: last?.term ?? 0,
      messages: [...messagesAfterPersist]
    }
    this.#batches.push(batch)
    return batch
  }

  /**
   * Those of `messages` that may leave now. They may promise what an earlier batch still carries:
   * then they leave after the last of those.
   */
  deferUntilSynced(messages: readonly Message[]): readonly Message[] {
    const last = this.#batches[this.#batches.length - 1]
    if (last === undefined) return messages
    last.messages.push(...messages)
    return NONE
  }

  /** Batches become durable in the order they were made. */
  onSynced(batch: PersistBatch): void {
    const first = this.#batches.shift()
    assert(first === batch, 'a batch was synced before an earlier one')
  }
}

/** Digests are kept at every such index, so that replicas under load can be compared, too. */
const CHECKPOINT_ENTRIES = 1_000
const CHECKPOINTS_MAX = 4

/** What a state was at the last few multiples of CHECKPOINT_ENTRIES. */
export class Checkpoints {
  /** Oldest first. */
  readonly #digests: { readonly index: Index; readonly digest: string }[] = []

  get latest(): { readonly index: Index; readonly digest: string } | undefined {
    return this.#digests.at(-1)
  }

  digestAt(index: Index): string | undefined {
    return this.#digests.find((checkpoint) => checkpoint.index === index)?.digest
  }

  /** `state` has come to `index`. */
  record(index: Index, state: StateMachine): void {
    if (index % CHECKPOINT_ENTRIES !== 0) return
    this.#digests.push({ index, digest: state.digest() })
    if (this.#digests.length > CHECKPOINTS_MAX) this.#digests.shift()
  }
}

/** On which nodes the replicas of one group are. */
export class ReplicaLocations {
  readonly #raft: Raft
  readonly #nodes = new Map<ReplicaId, NodeId>()
  #placement: Placement

  constructor(raft: Raft, placement: Placement) {
    this.#raft = raft
    this.#placement = placement
    this.#recordMembers(placement)
  }

  /** Where the group should be, the preferred leader first. */
  get placement(): Placement {
    return this.#placement
  }

  /** The map changed. `self`: the replica here. */
  setPlacement(placement: Placement, self: ReplicaId): void {
    this.#placement = placement
    this.#raft.preferred = isPreferred(placement, self)
    this.#recordMembers(placement)
  }

  /** `replica` wrote from there. */
  record(replica: ReplicaId, node: NodeId): void {
    if (this.#nodes.get(replica) !== node) this.#nodes.set(replica, node)
  }

  nodeOf(replica: ReplicaId): NodeId | undefined {
    for (const member of this.#raft.configuration.members) {
      if (member.replica === replica) return member.node
    }
    return this.#nodes.get(replica)
  }

  #recordMembers({ members }: Placement): void {
    for (const { replica, node } of members) this.#nodes.set(replica, node)
  }
}

/** The first and those next in line: they should win when the leader is lost. */
export function isPreferred({ members }: Placement, id: ReplicaId): boolean {
  const rank = members.findIndex((member) => member.replica === id)
  return rank >= 0 && rank < Math.ceil(members.length / 2)
}
