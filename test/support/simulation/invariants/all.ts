import type { GroupId, NodeId } from '../../../../src/base/protocol/ids.ts'
import { decodeConfiguration } from '../../../../src/core/raft/codec.ts'
import type { Entry, Index, Message, Ready, Term } from '../../../../src/core/raft/types.ts'
import type { PendingRead } from '../../../../src/core/replication/partition/apply-waits.ts'
import type {
  LogPort,
  ReplicaPort
} from '../../../../src/core/replication/partition/replica-port.ts'
import type { ReplicaObserver } from '../../../../src/core/replication/ports.ts'
import type { AppliedEntry } from '../../../../src/core/state/log-state.ts'
import type { LossExtent, SimulatedNode } from '../../../../src/testing/simulation/node.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import { AnswerInvariants } from './answers.ts'
import { CommitInvariants } from './commits.ts'
import { DiskSpaceInvariants } from './disk-space.ts'
import { DurabilityInvariants, type NodeStorage } from './durability.ts'
import { ExactlyOnceInvariants } from './exactly-once.ts'
import { HandoverInvariants } from './handovers.ts'
import { KeyDirectoryInvariants } from './key-directories.ts'
import { LeaseInvariants } from './leases.ts'
import { LockInvariants } from './locks.ts'
import { LogIds } from './log-ids.ts'
import { MembershipInvariants } from './members.ts'
import { MemoryInvariants } from './memory.ts'
import { PartitionInvariants, partitionEntries } from './partitions.ts'
import { ProcessInvariants } from './process-behaviour.ts'
import { ReadInvariants } from './reads.ts'
import { ShadowLogs, type Shadows } from './shadow-logs.ts'
import { TermInvariants } from './terms.ts'
import { TransactionInvariants } from './transactions.ts'

/**
 * How often to recheck that committed entries are durable on a majority. The check also runs at
 * every commit.
 */
const DURABILITY_CHECK_MS = 1_000

/**
 * Observes all replicas and passes their events to the checks in this folder, which throw a
 * Violation at the first step that breaks an invariant.
 */
export class Invariants {
  readonly #partitions = new PartitionInvariants()
  readonly #ids = new LogIds()
  readonly answers = new AnswerInvariants(this.#partitions)
  readonly exactlyOnce = new ExactlyOnceInvariants()
  readonly #shadows: ShadowLogs[] = []
  readonly transactions = new TransactionInvariants()
  readonly #locks = new LockInvariants()
  readonly #leases = new LeaseInvariants()
  readonly #terms = new TermInvariants()
  readonly #commits: CommitInvariants
  readonly #durability = new DurabilityInvariants(this.#ids)
  readonly #handovers = new HandoverInvariants(this.#durability)
  readonly #members = new MembershipInvariants(this.#durability)
  readonly #reads: ReadInvariants
  readonly #behaviour = new ProcessInvariants()
  readonly #memory = new MemoryInvariants()
  readonly #directories = new KeyDirectoryInvariants(() => this.hasDamage)
  readonly #space = new DiskSpaceInvariants()
  /** Whether the test has ever damaged or replaced a disk. */
  hasDamage = false
  readonly #corrupted = new Set<NodeId>()
  #nextDurabilityCheck = 0
  readonly #listeners: ReplicaObserver['onApplied'][] = []

  constructor() {
    this.#commits = new CommitInvariants(this.#terms)
    this.#reads = new ReadInvariants(this.#terms, this.#commits, this.#members)
  }

  get entries(): number {
    return this.#commits.entries
  }

  subscribe(listener: ReplicaObserver['onApplied']): void {
    this.#listeners.push(listener)
  }

  /** Call before any replica is opened. */
  addShadows(shadows: Shadows): void {
    this.#shadows.push(new ShadowLogs(shadows, this.#ids))
  }

  observerOf(node: SimulatedNode): ReplicaObserver {
    this.#durability.onOpened(node)
    const viewOf = (log: LogPort): LogPort => this.#ids.viewOf(log)
    return {
      onOpened: (log) => {
        for (const shadows of this.#shadows) shadows.onOpened(log)
        this.#commits.onOpened(viewOf(log))
        this.#members.onOpened(node.name, viewOf(log))
      },
      onEvent: (log, event) => {
        const view = viewOf(log)
        if (event === 'leave' && !this.#ids.isMerged(view.group)) this.#members.onRemoved(view)
        if (event === 'discard')
          this.#durability.onDiscarded(
            node.name,
            view.group,
            this.#members.activeConfigurations(view.group)
          )
        if (event === 'merge' && !this.#ids.isMerged(view.group))
          throw new Violation(`group ${log.group}: replica ${log.id} is deleted before its merge`)
      },
      onReady: (log, ready) => this.#onReady(node.name, viewOf(log), ready),
      wrapRead: (replica, read) =>
        this.#reads.wrapRead(viewOf(replica.log), this.#checked(replica, read)),
      wrapResolver: (resolver) => this.transactions.wrapResolver(resolver),
      onConfirm: (log, request) => this.#reads.onConfirm(viewOf(log), request),
      onSend: (group, message) =>
        this.#onSend(node.name, this.#ids.of(group, message.from), message),
      onExecuted: (log, entry, applied) => {
        this.#onExecuted(node.name, log, entry, applied)
        this.#memory.onExecuted(node)
      },
      onApplied: (log, entries) => {
        this.#commits.onApplied(viewOf(log), entries)
        const isSnapshot = entries.length === 0 && !this.#corrupted.has(node.name)
        if (isSnapshot)
          for (const state of log.states.partitions) this.#partitions.checkState(log, state)
        for (const listener of this.#listeners) listener(log, entries)
      }
    }
  }

  /** A strong read must also see what another log has written since the partition left this one. */
  #checked(replica: ReplicaPort, read: PendingRead): PendingRead {
    const { group } = replica
    const applied = this.#partitions.lastIndex(group)
    const run = (): void => {
      const { index } = replica.state.applied
      if (index < applied)
        throw new Violation(
          `group ${group}: a strong read is served at index ${index}, but index ${applied} ` +
            `was applied when it arrived`
        )
      read.run()
    }
    return { run, fail: () => read.fail(), isExpired: (now) => read.isExpired(now) }
  }

  #onExecuted(node: NodeId, log: LogPort, entry: Entry, applied: AppliedEntry): void {
    const isIntact = !this.#corrupted.has(node)
    const view = this.#ids.viewOf(log)
    this.#commits.onExecuted(view, entry)
    for (const created of applied.created) {
      this.#ids.onCreated(created)
      const [{ replica } = { replica: 0 }] = decodeConfiguration(created.host.configuration).members
      const to = this.#ids.of(created.group, replica)
      this.#commits.of(to, created.applied)
      this.#handovers.onSplit(view.group, entry, to, created)
    }
    for (const source of applied.adopted) {
      this.#ids.onMerged(source)
      this.#handovers.onAdopted(view.group, entry, source)
      this.#handovers.check(view.group, this.#members.activeConfigurations(view.group))
    }
    this.transactions.onExecuted(log.group, entry, { ...applied, isIntact })
    for (const share of partitionEntries(log, entry, applied)) {
      this.#partitions.onAdvanced(view, share.replica.state, isIntact)
      this.exactlyOnce.onExecuted(share, isIntact)
      if (isIntact) this.#locks.onExecuted(share.replica, share.entry, share.answers)
      if (isIntact) this.#leases.onExecuted(share.replica.state, share.entry)
    }
    for (const shadows of this.#shadows) shadows.onExecuted(view.group, entry)
  }

  /** Excludes the state of `node` from comparisons, because a test corrupts it on purpose. */
  markCorrupted(node: NodeId): void {
    this.#corrupted.add(node)
    this.hasDamage = true
  }

  /** Call when `node` has lost durable data through disk damage or replacement. */
  markDiskLost(node: NodeId, extent?: LossExtent): void {
    this.#durability.markDiskLost(node, extent)
    this.hasDamage = true
  }

  /** Call when a test has changed the files of `node`. */
  onDiskReplaced(node: NodeStorage): void {
    this.#durability.onOpened(node)
  }

  /** Call after every step. `now` is in virtual milliseconds. */
  check(nodes: readonly SimulatedNode[], now: number): void {
    this.#space.check(nodes, now)
    for (const node of nodes) {
      this.#behaviour.check(node)
      this.#directories.observe(node)
      // A start or a flush also adds rows, for which a limited disk may have no spill file.
      if (Number.isFinite(node.disk.bytesMax)) this.#memory.onExecuted(node)
    }
    if (now < this.#nextDurabilityCheck) return
    this.#nextDurabilityCheck = now + DURABILITY_CHECK_MS
    this.checkDurable()
  }

  /** Checks that the last committed entry of each group is durable on a majority. */
  checkDurable(): void {
    this.#durability.reviewRepairs()
    for (const [group, { terms }] of this.#commits.all()) {
      const { last, lastTerm } = terms
      if (last > terms.base) this.#checkDurable(group, last, lastTerm)
    }
  }

  /** The members of a merged log delete it. Its data is then checked with the log that has it. */
  #checkDurable(group: GroupId, index: Index, term: Term): void {
    const configurations = this.#members.activeConfigurations(group)
    if (this.#ids.isMerged(group)) return
    this.#durability.checkDurable({ group, index, term, configurations })
    this.#handovers.check(group, configurations)
  }

  #onReady(node: NodeId, replica: LogPort, ready: Ready): void {
    const { group, raft } = replica
    this.#members.onReady(replica, ready)
    const committed = this.#commits.onReady(replica, ready)
    const { terms } = this.#commits.of(group)
    const termAt = (index: Index): number => raft.term(index) ?? terms.at(index) ?? 0
    this.#durability.onReady(ready, termAt)
    const last = ready.committed.at(-1)
    if (last !== undefined) this.#durability.checkApply(node, group, last)
    if (committed === 0) return
    this.#checkDurable(group, committed, terms.at(committed) ?? 0)
    this.#members.onCommitted(group, committed, terms)
  }

  #onSend(node: NodeId, group: GroupId, message: Message): void {
    const { type, term, from } = message
    if (type === 'append' || type === 'heartbeat') this.#terms.onLeader(group, term, from)
    this.#durability.onSend(node, group, message)
    const isPromise = type === 'append-reply' || type === 'vote-reply' || type === 'vote'
    if (isPromise) this.#members.onPromise(group, from, term)
  }
}
