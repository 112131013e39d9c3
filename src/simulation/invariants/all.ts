import type { GroupId, NodeId } from '../../protocol/ids.ts'
import type { Entry, Index, Message, Ready } from '../../raft/types.ts'
import type { ReplicaObserver } from '../../replication/ports.ts'
import type { ReplicaView } from '../../replication/replica-view.ts'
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

/** What is kept on a majority is looked at so often, in virtual ms, besides at every commit. */
const DURABILITY_CHECK_MS = 1_000

/**
 * Sees the true state of all nodes at once, as they act, and throws Violation the moment a promise
 * is broken:
 *
 *   - one leader per term; log matching (oracle-terms.ts)
 *   - leader completeness; a committed prefix never changes; everybody applies the same sequence
 *     and holds the same state after it (oracle-commits.ts)
 *   - members change one by one, and nobody goes who is needed (oracle-members.ts)
 *   - one vote per term and durable life; what is promised, acknowledged or committed is durable,
 *     not counting unsynced data, for good and on a majority (oracle-durability.ts)
 *   - each command counts exactly once (oracle-effects.ts)
 *   - transactions happen whole, at one moment, and once (oracle-transactions.ts), and strong reads
 *     show what stood while they ran (key-histories.ts)
 *   - a lock has one holder, or several who share it; tokens rise, nobody is overtaken, and a place
 *     ends only by what may end it (oracle-locks.ts)
 *   - what changed in which key, for watches to be held against (oracle-changes.ts)
 *   - answers stand on what is committed and never go backwards (oracle-answers.ts)
 *   - a strong read shows all that was committed when it came, and a majority followed the leader
 *     after that (oracle-reads.ts)
 *   - a node whose disk failed ends, one whose disk hangs does not lead, and none goes back to an
 *     older map (oracle-conduct.ts)
 */
export class Invariants {
  readonly answers: AnswerInvariants
  readonly exactlyOnce = new ExactlyOnceInvariants()
  /** Where watches are looked at; set before anything is applied. */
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

  /** Entries that are committed. */
  get entries(): number {
    return this.#commits.entries
  }

  /** Shows `watcher` all that replicas apply from now on. */
  subscribe(listener: ReplicaObserver['onApplied']): void {
    this.#listeners.push(listener)
  }

  /** For a new life of `node`. */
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

  /**
   * To be called when the state that `node` holds may differ from what its entries say, by a fault
   * that its disk cannot be blamed for: its states are no longer compared.
   */
  markCorrupted(node: NodeId): void {
    this.#corrupted.add(node)
  }

  /** To be called when `node` lost what it promised to keep, by damage or another disk. */
  markDiskLost(node: NodeId): void {
    this.#durability.markDiskLost(node)
  }

  /** To be called when the files of `node` were changed by something else than the node. */
  onDiskReplaced(node: NodeStorage): void {
    this.#durability.onOpened(node)
  }

  /** To be called after every step; `now` in virtual ms. */
  check(nodes: readonly SimulatedNode[], now: number): void {
    for (const node of nodes) this.#behaviour.check(node, now)
    if (now < this.#nextDurabilityCheck) return
    this.#nextDurabilityCheck = now + DURABILITY_CHECK_MS
    this.checkDurable()
  }

  /** Everything committed must be on the disks of a majority, now. */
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
