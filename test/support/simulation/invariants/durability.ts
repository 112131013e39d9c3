import type { GroupId, NodeId, ReplicaId } from '../../../../src/base/protocol/ids.ts'
import type {
  Configuration,
  Entry,
  Index,
  Message,
  Ready,
  SnapshotMetadata,
  Term
} from '../../../../src/core/raft/types.ts'
import type { LogPosition } from '../../../../src/core/state/log/log-layout.ts'
import { logPositionOf } from '../../../../src/core/state/saved-state/meta.ts'
import type { SimulatedDisk } from '../../../../src/testing/simulation/disk.ts'
import type { LossExtent } from '../../../../src/testing/simulation/node.ts'
import type { SimulatedStore } from '../../../../src/testing/simulation/state-store.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import { type DurableGroup, DurableLog, hasEntry } from '../durable-log.ts'
import { DurableStates } from '../durable-states.ts'
import { groupOfLog, LogIds } from './log-ids.ts'
import { shortfallOf } from './majorities.ts'
import { SpoiledLog } from './spoiled-log.ts'

type Reply = Extract<Message, { type: 'append-reply' }>

export interface NodeStorage {
  readonly name: NodeId
  readonly disk: SimulatedDisk
  readonly store: SimulatedStore
}

interface CommittedEntry {
  readonly group: GroupId
  readonly index: Index
  readonly term: Term
  /** The entry must be durable on a majority of at least one of these configurations. */
  readonly configurations: readonly Configuration[]
}

/**
 * Checks that votes and acknowledged entries are synced before the message is sent, that committed
 * entries are synced on a majority, and that compacted entries are in the store. Also checks that a
 * replica votes only once per term, even across restarts.
 */
export class DurabilityInvariants {
  readonly #logs = new Map<NodeId, DurableLog>()
  readonly #spoiled = new Map<NodeId, SpoiledLog>()
  readonly #states = new Map<NodeId, DurableStates>()
  readonly #ids: LogIds
  readonly #votes = new Map<string, ReplicaId>()
  /** The term of the last entry that each append reply acknowledges. */
  readonly #acknowledgedTerms = new WeakMap<Message, Term>()
  /** Nodes with a damaged or replaced disk, which are exempt from the checks. */
  readonly #lost = new Set<NodeId>()
  /** Nodes with damaged rows. Only their states are exempt, not their logs and votes. */
  readonly #damagedStores = new Set<NodeId>()
  /** By node and log: the flushed index of the state that made way for a snapshot. */
  readonly #discarded = new Map<string, Index>()

  constructor(ids = new LogIds()) {
    this.#ids = ids
  }

  /** Call after a restart or a disk replacement, so that the log is read again. */
  onOpened({ name, disk, store }: NodeStorage): void {
    const onCompact = (group: GroupId, snapshot: SnapshotMetadata, replica: ReplicaId): void => {
      if (!this.isStoreLost(name))
        this.#checkCompaction(name, this.#ids.of(group, replica), snapshot)
    }
    const known = this.#spoiled.get(name)
    const spoiled = known?.disk === disk ? known : new SpoiledLog(disk)
    this.#spoiled.set(name, spoiled)
    disk.onSpoil = (file) => {
      if (!this.#lost.has(name)) spoiled.onSpoil(file)
    }
    this.reviewRepairs()
    this.#states.set(name, new DurableStates(disk, store))
    this.#logs.set(name, new DurableLog(disk, onCompact))
  }

  markDiskLost(name: NodeId, extent: LossExtent = 'disk'): void {
    if (extent === 'disk') this.#lost.add(name)
    else this.#damagedStores.add(name)
  }

  isStoreLost(name: NodeId): boolean {
    return this.#lost.has(name) || this.#damagedStores.has(name)
  }

  isLost(name: NodeId): boolean {
    return this.#lost.has(name)
  }

  /**
   * Records the term of the entry that each successful append reply acknowledges. `termAt` reads
   * the replica's own log.
   */
  onReady({ messages, messagesAfterPersist }: Ready, termAt: (index: Index) => Term): void {
    for (const list of [messages, messagesAfterPersist]) {
      for (const message of list) {
        if (message.type !== 'append-reply' || message.rejected) continue
        this.#acknowledgedTerms.set(message, termAt(message.index))
      }
    }
  }

  /** Checks that an applied entry is durable, so that a flush cannot get ahead of the log. */
  checkApply(name: NodeId, group: GroupId, { index, term }: Entry): void {
    if (this.#lost.has(name)) return
    const durable = this.#durable(name, group)
    if (hasEntry(durable, index, term)) return
    throw new Violation(
      `group ${group}: ${name} applies entry ${index} of term ${term}, but its disk has ` +
        `entries up to ${durable?.log.last} and term ${durable?.log.at(index)} at that index`
    )
  }

  onSend(name: NodeId, group: GroupId, message: Message): void {
    if (this.#lost.has(name)) return
    switch (message.type) {
      case 'vote':
        this.#checkVote(name, group, { ...message, to: message.from })
        return
      case 'vote-reply':
        if (!message.rejected) this.#checkVote(name, group, message)
        return
      case 'append-reply': {
        const term = this.#acknowledgedTerms.get(message)
        if (term !== undefined) this.#checkAcknowledgement(name, group, message, term)
        return
      }
      default:
    }
  }

  /**
   * Whether the entry is durable on `node`, in the log or a snapshot. A node that lost its disk is
   * exempt, and counts as having every entry.
   */
  has(node: NodeId, group: GroupId, { index, term }: Pick<Entry, 'index' | 'term'>): boolean {
    return this.#lost.has(node) || hasEntry(this.#durable(node, group), index, term)
  }

  /** The highest term that the simulator may have made `node` forget, if it has spoiled the log. */
  forgettableTerm(node: NodeId, log: GroupId): Term | undefined {
    return this.#spoiled.get(node)?.forgettableTerm(groupOfLog(log))
  }

  /** Ends the excuses of the spoiled logs that have been repaired. */
  reviewRepairs(): void {
    for (const [node, spoiled] of this.#spoiled) if (!this.#lost.has(node)) spoiled.review()
  }

  #isExcused(node: NodeId, log: GroupId, entry: LogPosition): boolean {
    const id = groupOfLog(log)
    const isMeant = (replica: ReplicaId): boolean => this.#ids.of(id, replica) === log
    return this.#spoiled.get(node)?.excuses(id, entry, isMeant) ?? false
  }

  checkDurable({ group, index, term, configurations }: CommittedEntry): void {
    const keeps = (node: NodeId): boolean =>
      this.has(node, group, { index, term }) || this.#isExcused(node, group, { index, term })
    const shortfall = shortfallOf(configurations, keeps)
    if (shortfall === undefined) return
    const entry = `the committed entry ${index} of term ${term}`
    throw new Violation(`group ${group}: ${entry} is not durable on a majority: ${shortfall}`)
  }

  /**
   * Checks that a majority has the flushed state of `node`, without the copies that are deleted.
   */
  onDiscarded(node: NodeId, group: GroupId, configurations: readonly Configuration[]): void {
    const meta = this.isStoreLost(node)
      ? undefined
      : this.#states.get(node)?.meta(groupOfLog(group))
    if (meta === undefined) return
    const flushed = logPositionOf(meta)
    this.#discarded.set(`${node}/${group}`, flushed.index)
    const hasNoState = (other: NodeId): boolean =>
      !this.isStoreLost(other) &&
      this.#discarded.has(`${other}/${group}`) &&
      this.#flushedIndex(other, group) === 0
    const shortfall = shortfallOf(
      configurations,
      (other) => other !== node && !hasNoState(other) && this.has(other, group, flushed)
    )
    if (shortfall === undefined || this.#ids.isMerged(group)) return
    throw new Violation(
      `group ${group}: ${node} discards its state at index ${flushed.index}, but ${shortfall}`
    )
  }

  /** The stored index of a partition, or 0 if no log would open it after a power loss. */
  partitionIndex(node: NodeId, group: GroupId): Index {
    const states = this.#states.get(node)
    const meta = states?.meta(group)
    if (states === undefined || meta === undefined) return 0
    const logs = this.#logs.get(node)?.groups()
    const isOpened = (host: GroupId): boolean => {
      const role = states.meta(host)?.role
      // Startup adds the record of a log that a split has just created.
      const isNew = typeof role === 'object' && role.createdAt === role.applied.index
      return isNew || logs?.has(host) === true
    }
    const host = meta.role === 'guest' ? states.hostOf(group) : group
    return host !== undefined && isOpened(host) ? meta.index : 0
  }

  /** Whether `node` would apply the entry after a power loss. */
  replays(node: NodeId, group: GroupId, { index, term }: LogPosition): boolean {
    const isLogged = this.#durable(node, group)?.log.at(index) === term
    return isLogged && this.#flushedIndex(node, group) < index
  }

  /** The node may still have an earlier log with the same id, or already a later one. */
  #durable(node: NodeId, group: GroupId): DurableGroup | undefined {
    const id = groupOfLog(group)
    const durable = this.#logs.get(node)?.group(id)
    return durable && this.#ids.of(id, durable.replica) === group ? durable : undefined
  }

  #flushedIndex(node: NodeId, group: GroupId): Index {
    const meta = this.#states.get(node)?.meta(groupOfLog(group))
    return meta === undefined || meta.role === 'guest' ? 0 : logPositionOf(meta).index
  }

  /** Checks that the log is not compacted beyond the index that was flushed to the store. */
  #checkCompaction(node: NodeId, group: GroupId, snapshot: SnapshotMetadata): void {
    const stored = this.#flushedIndex(node, group) || (this.#discarded.get(`${node}/${group}`) ?? 0)
    if (stored >= snapshot.index) return
    // The store has gone on to the adoption, after which the log needs none of its entries.
    const isGuest = this.#states.get(node)?.meta(groupOfLog(group))?.role === 'guest'
    if (isGuest && this.#ids.isMerged(group)) return
    throw new Violation(
      `group ${group}: ${node} compacted its log to ${snapshot.index}, but its store is ` +
        `flushed only up to index ${stored}`
    )
  }

  #checkVote(
    name: NodeId,
    group: GroupId,
    { from, to, term }: Pick<Message, 'from' | 'to' | 'term'>
  ): void {
    const key = `${group}/${from}/${term}`
    const before = this.#votes.get(key)
    if (before !== undefined && before !== to) {
      throw new Violation(
        `group ${group}: replica ${from} votes twice in term ${term}: for ${before} and for ` +
          `${to}`
      )
    }
    this.#votes.set(key, to)
    const durable = this.#durable(name, group)?.hardState
    if (durable !== undefined) {
      if (durable.term > term || (durable.term === term && durable.vote === to)) return
    }
    throw new Violation(
      `group ${group}: replica ${from} votes for ${to} in term ${term}, but its disk has ` +
        `term ${durable?.term} and vote ${durable?.vote}`
    )
  }

  #checkAcknowledgement(name: NodeId, group: GroupId, message: Reply, term: Term): void {
    const { index } = message
    const durable = this.#durable(name, group)
    if (hasEntry(durable, index, term)) return
    // Accept the reply if the node has reached a later term, whose leader may have overwritten the
    // entry. A majority without the entry then elected that leader, so the reply cannot commit it.
    if (durable !== undefined && durable.hardState.term > message.term) return
    throw new Violation(
      `group ${group}: ${name} acknowledges entry ${index} of term ${term}, but its disk has ` +
        `entries up to ${durable?.log.last} and term ${durable?.log.at(index)} at that index`
    )
  }
}
