import { assert } from '../platform/assert.ts'
import { sometimes } from '../platform/code-probe.ts'
import type { Placement } from '../protocol/cluster-map.ts'
import type { GroupId, NodeId, ReplicaId } from '../protocol/ids.ts'
import type { Raft } from '../raft/raft.ts'
import type { Entry, Index, Input, Message, Ready, Term } from '../raft/types.ts'
import { encodeBody } from '../state/log-entry.ts'
import type { Answer, StateMachine } from '../state/state-machine.ts'
import type { Blocker } from '../state/transactions.ts'
import {
  type Answered,
  type Asker,
  blockerOf,
  commandAnswer,
  isOfSeveralGroups,
  lookup,
  readCommand,
  rejected,
  unknown
} from './commands.ts'
import { isTooMuch, roomRefusal } from './disk-space.ts'
import { Freshness, GroupTime } from './group-clock.ts'
import { Encounters } from './intent-waits.ts'
import { StrongReads } from './leader-reads.ts'
import { LockDesk } from './lock-waits.ts'
import type { PersistBatch, ReplicaShell } from './ports.ts'
import { Gathering, Pending } from './proposals.ts'
import { type ReadWait, Waits } from './read-index.ts'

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
  readonly whereabouts: Whereabouts
  readonly waits = new Waits()
  readonly time: GroupTime
  readonly freshness = new Freshness()
  state: StateMachine
  readonly checkpoints = new Checkpoints()
  readonly encounters: Encounters
  readonly locks: LockDesk
  readonly #shell: ReplicaShell
  readonly #pending = new Pending()
  readonly #gathering = new Gathering()
  readonly #strong: StrongReads
  readonly #unsynced = new Unsynced()
  #ledTerm: Term = 0
  #everLed = false
  #damage: string | undefined
  /** While a received snapshot takes the state's place, committed entries wait here. */
  #installing: Entry[] | undefined

  constructor(
    options: { readonly placement: Placement; readonly id: ReplicaId },
    raft: Raft,
    state: StateMachine,
    shell: ReplicaShell
  ) {
    this.group = options.placement.group
    this.id = options.id
    this.raft = raft
    this.whereabouts = new Whereabouts(raft, options.placement)
    this.state = state
    this.#shell = shell
    this.time = new GroupTime(shell.clock, shell.trusted, state.time)
    this.#strong = new StrongReads(this, shell)
    const now = (): number => shell.clock.monotonic()
    this.encounters = new Encounters(this, shell.inquiries, now)
    this.locks = new LockDesk(this, now, shell.counts)
    this.locks.attach(state)
  }

  /**
   * Whether there is a state to read: one that is damaged, not there yet or about to go is none.
   */
  get isReadable(): boolean {
    const { damage, installing, state } = this
    return damage === undefined && !installing && state.applied.index > 0
  }

  /** Whether this group has had a leader that we know of since start. */
  get everLed(): boolean {
    return this.#everLed
  }

  /** Why this replica no longer serves: its state cannot be trusted. */
  get damage(): string | undefined {
    return this.#damage
  }

  /** Serves and leads no more in this life; goes on to vote and to keep the log for the others. */
  condemn(reason: string): void {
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
    return this.whereabouts.of(replica)
  }

  tick(): void {
    if (this.#damage !== undefined) {
      // Without ticks it never campaigns; a transfer can still make it leader for a moment.
      if (this.isLeader) this.stepDown()
      return
    }
    this.raft.step({ type: 'tick' })
    this.#stepped()
  }

  /** The leader's process is gone: see Raft's 'leader-gone'. */
  leaderGone(): void {
    this.raft.step({ type: 'leader-gone' })
    this.#shell.dirty(this)
  }

  stepDown(): void {
    this.raft.step({ type: 'step-down' })
    this.#shell.dirty(this)
  }

  transfer(to: ReplicaId): void {
    this.raft.step({ type: 'transfer', to })
    this.#shell.dirty(this)
  }

  receive(from: NodeId, message: Message): void {
    if (message.to !== this.id) return
    // A replica whose state is wrong must not be made leader by a transfer.
    if (this.#damage !== undefined && message.type === 'timeout-now') return
    // As if it was lost: the leader goes on without us, as long as a majority has room.
    if (isTooMuch(this, message, this.#shell.room)) return
    this.whereabouts.heard(message.from, from)
    this.raft.step({ type: 'receive', message })
    this.#stepped()
  }

  persisted(batch: PersistBatch): void {
    const { hardState, index, term, messages } = batch
    this.#unsynced.synced(batch)
    this.raft.step({ type: 'persisted', hardState, index, term })
    for (const message of messages) this.#send(message)
    this.#stepped()
  }

  /**
   * A mutation from a router. Answers when its fate is known or can no longer be learnt; one whose
   * asker is over by the end of the turn is not proposed.
   */
  mutate(bytes: Uint8Array, asker: Asker): void {
    if (!this.#mayServe()) {
      asker.respond(this.notLeader())
      return
    }
    const command = readCommand(bytes, asker)
    if (command === undefined) return
    const known = lookup(this.state, command)
    if (known !== undefined) {
      sometimes('partition: answers a copy from the session')
      asker.respond(commandAnswer(this.state.applied.index, known))
      return
    }
    const objection = this.#shell.objection(command.operation)
    if (objection !== undefined) {
      asker.respond(rejected('too_few_nodes', objection))
      return
    }
    const { room } = this.#shell
    const refusal = room.isShort ? roomRefusal(this, command.operation.type, room) : undefined
    if (refusal !== undefined) {
      asker.respond(refusal)
      return
    }
    const blocker = blockerOf(this.state, command.operation)
    if (blocker !== undefined) this.#waitFor(blocker, bytes, asker)
    else if (isOfSeveralGroups(command)) this.#shell.coordinate(this, command, asker)
    else {
      this.#gather(bytes, asker)
      for (const write of this.locks.takeBehind(command)) {
        this.#gather(write.bytes, write.asker)
      }
    }
  }

  #gather(bytes: Uint8Array, asker: Asker): void {
    this.#gathering.add(bytes, asker)
    if (this.#gathering.bytes >= ENTRY_BYTES_MAX) this.#proposeGathered()
    this.#shell.dirty(this)
  }

  /** Again once that is over which stands in the way. */
  #waitFor(by: Blocker, bytes: Uint8Array, asker: Asker): void {
    if ('guarded' in by) this.locks.waitForGuard(by.guarded, { bytes, asker })
    else this.encounters.wait(by, asker, () => this.mutate(bytes, asker))
  }

  /** Runs `read` once everything up to `index` is applied. */
  whenApplied(index: Index, read: ReadWait): void {
    if (this.state.applied.index >= index) read.run()
    else this.waits.untilApplied(index, read)
  }

  /** See StrongReads. */
  answerRead(key: Uint8Array, asker: Asker): void {
    this.#strong.answer(key, asker)
  }

  /** A strong read, from its beginning. */
  readStrong(key: Uint8Array, asker: Asker): void {
    this.#shell.readStrong(this, key, asker)
  }

  /** Ends a turn: proposes what was gathered and obeys Raft until it has nothing more to say. */
  advance(): void {
    this.#proposeGathered()
    this.#proposeTick()
    for (;;) {
      const ready = this.raft.ready()
      if (ready === undefined) break
      this.#obey(ready)
    }
    this.#noticeLeadership()
    if (this.raft.committedInTerm) this.waits.committed(true)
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
    const held = this.#installing
    assert(held !== undefined, 'no snapshot is being installed')
    this.#installing = undefined
    this.state = state
    this.locks.attach(state)
    this.raft.step(received)
    this.#apply(held.filter((entry) => entry.index > state.applied.index))
    this.#shell.dirty(this)
  }

  snapshotSent(to: ReplicaId, ok: boolean, index: Index): void {
    this.raft.step({ type: 'snapshot-sent', to, ok, index })
    this.#shell.dirty(this)
  }

  /** Whether strong requests may be served by this replica now. */
  #mayServe(): boolean {
    const { isLeader, transferring } = this.raft
    return isLeader && !transferring && this.#damage === undefined
  }

  /** That we do not lead, and who may. */
  notLeader(): Answered {
    const leader = this.isLeader ? '' : (this.leaderNode ?? '')
    return rejected('not_leader', `this node does not lead group ${this.group}`, { leader })
  }

  #proposeGathered(): void {
    const taken = this.#gathering.take(this.#shell.clock.monotonic())
    if (taken === undefined) return
    const waiting = {
      applied: (index: Index, answers: readonly Answer[]) =>
        taken.answer(index, answers, (by, command, asker) => this.#waitFor(by, command, asker)),
      lost: () =>
        taken.answerAll(unknown(`the leader of group ${this.group} stepped down before it knew`))
    }
    this.#propose(taken.commands, waiting, (answer) => taken.answerAll(answer))
  }

  #proposeTick(): void {
    const reads = this.#strong.takeExpired()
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
    this.#noticeLeadership()
    const clusterVersion = this.#shell.clusterVersion()
    const proposed = this.raft.propose(encodeBody(this.time.now(), commands, clusterVersion))
    if (!proposed.accepted) {
      const full = `group ${this.group} has too much uncommitted`
      const overloaded = proposed.reason === 'overloaded'
      const more = { waitMs: 100, applied: this.state.applied.index }
      refused(overloaded ? rejected('overloaded', full, more) : this.notLeader())
      return
    }
    this.#shell.proposed(commands.length)
    this.#pending.add(proposed.index, proposed.term, waiting)
  }

  #obey(ready: Ready): void {
    const { log, onlooker } = this.#shell
    onlooker?.obeys(this, ready)
    const { reset, entries, hardState, messagesAfterPersist } = ready
    if (reset !== undefined) log.reset(this.group, reset)
    if (entries.length > 0) log.append(this.group, entries)
    if (hardState !== undefined) log.setHardState(this.group, hardState)
    for (const message of ready.messages) this.#send(message)
    const batch = this.#unsynced.add(ready)
    if (batch !== undefined) this.#shell.persist(this, batch)
    else for (const message of this.#unsynced.after(messagesAfterPersist)) this.#send(message)
    if (ready.snapshotsWanted.length > 0) {
      this.#shell.snapshotsWanted(this, ready.snapshotsWanted)
    }
    if (ready.committed.length > 0) this.#apply(ready.committed)
  }

  #apply(entries: readonly Entry[]): void {
    if (this.#installing !== undefined) {
      sometimes('partition: entries are committed while a snapshot is put in')
      this.#installing.push(...entries)
      return
    }
    const { ended } = this.state.expiries
    for (const entry of entries) {
      const { index, term, kind, data } = entry
      if (kind === 'command') {
        const answers = this.state.apply(index, term, data)
        this.#shell.onlooker?.ran(this, entry, answers)
        this.#pending.settle(index, term, answers)
      } else {
        if (kind === 'configuration') this.state.setConfiguration(data, index)
        this.state.skip(index, term)
        this.#pending.settle(index, term, [])
      }
      this.checkpoints.passed(index, this.state)
    }
    this.#shell.counts.keysExpired += this.state.expiries.ended - ended
    this.time.heard(this.state.time)
    this.#shell.applied(this, entries)
    this.encounters.applied()
    this.locks.applied()
    this.waits.applied(this.state.applied.index)
  }

  /** The term we lead in; 0: we do not. */
  get #leads(): Term {
    return this.raft.isLeader ? this.raft.currentTerm : 0
  }

  /** Raft took an input: the end of the turn is for those to whom it meant something. */
  #stepped(): void {
    const news = this.#leads !== this.#ledTerm || (!this.#everLed && this.raft.leader !== 0)
    if (news || this.raft.hasWork) this.#shell.dirty(this)
  }

  #noticeLeadership(): void {
    if (this.raft.leader !== 0) this.#everLed = true
    const leads = this.#leads
    if (leads === this.#ledTerm) return
    this.#ledTerm = leads
    // Whatever an earlier term of ours appended, its fate is decided by another leader now.
    this.#pending.loseAll()
    this.waits.committed(false)
    this.encounters.refuseAll(this.notLeader())
    this.locks.leadershipChanged()
    this.#shell.leadershipChanged(this)
  }

  #send(message: Message): void {
    const node = this.nodeOf(message.to)
    if (node !== undefined) this.#shell.send(node, this.group, message)
  }
}

const NONE: readonly Message[] = []

/** What one replica handed to the log and is not durable yet, oldest first. */
export class Unsynced {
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
  after(messages: readonly Message[]): readonly Message[] {
    const behind = this.#batches[this.#batches.length - 1]
    if (behind === undefined) return messages
    behind.messages.push(...messages)
    return NONE
  }

  /** Batches become durable in the order they were made. */
  synced(batch: PersistBatch): void {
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
  readonly #kept: { readonly index: Index; readonly digest: string }[] = []

  get latest(): { readonly index: Index; readonly digest: string } | undefined {
    return this.#kept.at(-1)
  }

  digestAt(index: Index): string | undefined {
    return this.#kept.find((checkpoint) => checkpoint.index === index)?.digest
  }

  /** `state` has come to `index`. */
  passed(index: Index, state: StateMachine): void {
    if (index % CHECKPOINT_ENTRIES !== 0) return
    this.#kept.push({ index, digest: state.digest() })
    if (this.#kept.length > CHECKPOINTS_MAX) this.#kept.shift()
  }
}

/** On which nodes the replicas of one group are. */
export class Whereabouts {
  readonly #raft: Raft
  readonly #told = new Map<ReplicaId, NodeId>()
  #placement: Placement

  constructor(raft: Raft, placement: Placement) {
    this.#raft = raft
    this.#placement = placement
    this.#learn(placement)
  }

  /** Where the group should be, the preferred leader first. */
  get placement(): Placement {
    return this.#placement
  }

  /** The map changed. `self`: the replica here. */
  place(placement: Placement, self: ReplicaId): void {
    this.#placement = placement
    this.#raft.preferred = isPreferred(placement, self)
    this.#learn(placement)
  }

  /** `replica` wrote from there. */
  heard(replica: ReplicaId, node: NodeId): void {
    if (this.#told.get(replica) !== node) this.#told.set(replica, node)
  }

  of(replica: ReplicaId): NodeId | undefined {
    for (const member of this.#raft.configuration.members) {
      if (member.replica === replica) return member.node
    }
    return this.#told.get(replica)
  }

  #learn({ members }: Placement): void {
    for (const { replica, node } of members) this.#told.set(replica, node)
  }
}

/** The first and those next in line: they should win when the leader is lost. */
export function isPreferred({ members }: Placement, id: ReplicaId): boolean {
  const place = members.findIndex((member) => member.replica === id)
  return place >= 0 && place < Math.ceil(members.length / 2)
}
