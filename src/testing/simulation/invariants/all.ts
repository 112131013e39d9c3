import type { GroupId, NodeId } from '../../../base/protocol/ids.ts'
import type { Entry, Index, Message, Ready } from '../../../core/raft/types.ts'
import type { ReplicaObserver } from '../../../core/replication/ports.ts'
import type { ReplicaView } from '../../../core/replication/replica-view.ts'
import type { SimulatedNode } from '../node.ts'
import { AnswerInvariants } from './answers.ts'
import type { ChangeInvariants } from './changes.ts'
import { CommitInvariants } from './commits.ts'
import { DurabilityInvariants, type NodeStorage } from './durability.ts'
import { ExactlyOnceInvariants } from './exactly-once.ts'
import { LockInvariants } from './locks.ts'
import { MembershipInvariants } from './members.ts'
import { ProcessInvariants } from './process-behaviour.ts'
import { ReadInvariants } from './reads.ts'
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
  readonly answers: AnswerInvariants
  readonly exactlyOnce = new ExactlyOnceInvariants()
  /** Set by the watch workload before any entry is applied. */
  changes: ChangeInvariants | undefined
  readonly transactions = new TransactionInvariants()
  readonly #locks = new LockInvariants()
  readonly #terms = new TermInvariants()
  readonly #commits: CommitInvariants
  readonly #durability = new DurabilityInvariants()
  readonly #members = new MembershipInvariants(this.#durability)
  readonly #reads: ReadInvariants
  readonly #behaviour = new ProcessInvariants()
  readonly #corrupted = new Set<NodeId>()
  #nextDurabilityCheck = 0
  readonly #listeners: ReplicaObserver['onApplied'][] = []

  constructor() {
    this.#commits = new CommitInvariants(this.#terms)
    this.answers = new AnswerInvariants(this.#commits)
    this.#reads = new ReadInvariants(this.#terms, this.#commits, this.#members)
  }

  get entries(): number {
    return this.#commits.entries
  }

  subscribe(listener: ReplicaObserver['onApplied']): void {
    this.#listeners.push(listener)
  }

  observerOf(node: NodeStorage): ReplicaObserver {
    this.#durability.onOpened(node)
    return {
      onOpened: (replica) => {
        this.#commits.onOpened(replica)
        this.#members.onOpened(node.name, replica, !this.#durability.isLost(node.name))
      },
      onEvent: (replica, event) => {
        if (event === 'leave') this.#members.onRemoved(replica)
      },
      onReady: (replica, ready) => this.#onReady(node.name, replica, ready),
      wrapRead: (replica, read) => this.#reads.wrapRead(replica, read),
      wrapResolver: (resolver) => this.transactions.wrapResolver(resolver),
      onConfirm: (replica, request) => this.#reads.onConfirm(replica, request),
      onSend: (group, message) => this.#onSend(node.name, group, message),
      onExecuted: (replica, entry, answers) => {
        const isIntact = !this.#corrupted.has(node.name)
        this.transactions.onExecuted(replica, entry, { answers, isIntact })
        this.exactlyOnce.onExecuted(replica, entry, answers)
        if (isIntact) this.#locks.onExecuted(replica, entry, answers)
      },
      onApplied: (replica, entries) => this.#onApplied(node.name, replica, entries)
    }
  }

  /** Excludes the state of `node` from comparisons, because a test corrupts it on purpose. */
  markCorrupted(node: NodeId): void {
    this.#corrupted.add(node)
  }

  /** Call when `node` has lost durable data through disk damage or replacement. */
  markDiskLost(node: NodeId): void {
    this.#durability.markDiskLost(node)
  }

  /** Call when a test has changed the files of `node`. */
  onDiskReplaced(node: NodeStorage): void {
    this.#durability.onOpened(node)
  }

  /** Call after every step. `now` is in virtual milliseconds. */
  check(nodes: readonly SimulatedNode[], now: number): void {
    for (const node of nodes) this.#behaviour.check(node, now)
    if (now < this.#nextDurabilityCheck) return
    this.#nextDurabilityCheck = now + DURABILITY_CHECK_MS
    this.checkDurable()
  }

  /** Checks that the last committed entry of each group is durable on a majority. */
  checkDurable(): void {
    for (const [group, { terms }] of this.#commits.all()) {
      const { last, lastTerm } = terms
      if (last === 1) continue
      const configurations = this.#members.activeConfigurations(group)
      this.#durability.checkDurable({ group, index: last, term: lastTerm, configurations })
    }
  }

  #onReady(node: NodeId, replica: ReplicaView, ready: Ready): void {
    const { group, raft } = replica
    this.#members.onReady(replica, ready)
    const committed = this.#commits.onReady(replica, ready)
    const { terms } = this.#commits.of(group)
    const termAt = (index: Index): number => raft.term(index) ?? terms.at(index) ?? 0
    this.#durability.onReady(ready, termAt)
    const last = ready.committed.at(-1)
    if (last !== undefined) this.#durability.checkApply(node, group, last)
    if (committed === 0) return
    const term = terms.at(committed) ?? 0
    const configurations = this.#members.activeConfigurations(group)
    this.#durability.checkDurable({ group, index: committed, term, configurations })
    this.#members.onCommitted(group, committed, terms)
  }

  #onSend(node: NodeId, group: GroupId, message: Message): void {
    const { type, term, from } = message
    if (type === 'append' || type === 'heartbeat') this.#terms.onLeader(group, term, from)
    this.#durability.onSend(node, group, message)
    const isPromise = type === 'append-reply' || type === 'vote-reply' || type === 'vote'
    if (isPromise) this.#members.onPromise(group, from, term)
  }

  #onApplied(node: NodeId, replica: ReplicaView, entries: readonly Entry[]): void {
    const isIntact = !this.#corrupted.has(node)
    this.#commits.onApplied(replica, entries, isIntact)
    this.exactlyOnce.onApplied(replica, isIntact)
    this.changes?.onApplied(replica, entries)
    for (const listener of this.#listeners) listener(replica, entries)
  }
}
