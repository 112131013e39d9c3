import type { GroupId, NodeId, ReplicaId } from '../../protocol/ids.ts'
import { majority } from '../../raft/quorum.ts'
import type {
  Configuration,
  Entry,
  Index,
  Message,
  Ready,
  SnapshotMetadata,
  Term
} from '../../raft/types.ts'
import { decodeMeta } from '../../state/meta.ts'
import { META_KEY } from '../../state/row-keys.ts'
import { decodePointer, pointerKey, stateKey, statePrefix } from '../../storage/store-keys.ts'
import type { SimulatedDisk } from '../disk.ts'
import { type DurableGroup, DurableLog } from '../durable-log.ts'
import type { SimulatedStore } from '../state-store.ts'
import { Violation } from '../violation.ts'

type Reply = Extract<Message, { type: 'append-reply' }>

/** What of a node a power cut cannot take. */
export interface NodeStorage {
  readonly name: NodeId
  readonly disk: SimulatedDisk
  readonly store: SimulatedStore
}

/** What a group is to have kept, and those that may be its members. */
export interface CommittedEntry {
  readonly group: GroupId
  readonly index: Index
  readonly term: Term
  /** While members change, what was committed by one may not be on a majority of the other. */
  readonly configurations: readonly Configuration[]
}

/**
 * No promise before it is durable, counting only what was synced: votes and acknowledgements are
 * on the disk of whoever sends them, committed entries on those of a majority, and what was cut
 * from a log is in the store. One vote per term, over all lives of a replica.
 */
export class DurabilityInvariants {
  readonly #logs = new Map<NodeId, DurableLog>()
  readonly #votes = new Map<string, ReplicaId>()
  /** What an acknowledgement says is durable: the term of the last entry it speaks of. */
  readonly #acknowledgedTerms = new WeakMap<Message, Term>()
  /** Nodes whose disks were damaged or replaced: nothing they promised is on them for sure. */
  readonly #lost = new Set<NodeId>()

  /** A new life of the node, or another disk in its place: what it has must be read anew. */
  onOpened({ name, disk, store }: NodeStorage): void {
    const onCompact = (group: GroupId, snapshot: SnapshotMetadata): void => {
      if (!this.#lost.has(name)) checkCompaction(name, store, group, snapshot)
    }
    this.#logs.set(name, new DurableLog(disk, onCompact))
  }

  /** The disk of `name` is not what the node left: a majority has to do without it. */
  markDiskLost(name: NodeId): void {
    this.#lost.add(name)
  }

  isLost(name: NodeId): boolean {
    return this.#lost.has(name)
  }

  /** Notes what is about to be promised; `termAt`: of the replica's own log. */
  onReady({ messages, messagesAfterPersist }: Ready, termAt: (index: Index) => Term): void {
    for (const list of [messages, messagesAfterPersist]) {
      for (const message of list) {
        if (message.type !== 'append-reply' || message.rejected) continue
        this.#acknowledgedTerms.set(message, termAt(message.index))
      }
    }
  }

  /** `name` applies entries up to this one: so a state is never flushed ahead of its log. */
  checkApply(name: NodeId, group: GroupId, { index, term }: Entry): void {
    if (this.#lost.has(name)) return
    const durable = this.#logs.get(name)?.group(group)
    if (hasEntry(durable, index, term)) return
    throw new Violation(
      `group ${group}: ${name} applies entry ${index} of term ${term}, and its disk has entries ` +
        `up to ${durable?.log.last}, term ${durable?.log.at(index)} there`
    )
  }

  /** `message` leaves the node `name`. */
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

  /** Whether the disk of `node` has that entry, or state that stands for it, or had it. */
  has(node: NodeId, group: GroupId, { index, term }: Pick<Entry, 'index' | 'term'>): boolean {
    return this.#lost.has(node) || hasEntry(this.#logs.get(node)?.group(group), index, term)
  }

  /** Throws unless a majority of the voters has the entry. */
  checkDurable({ group, index, term, configurations }: CommittedEntry): void {
    const shortfalls = configurations.map(({ members }) => {
      const voters = members.filter(({ voter }) => voter)
      const without = voters.filter(({ node }) => !this.has(node, group, { index, term }))
      const have = voters.length - without.length
      if (have >= majority(voters.length)) return undefined
      const names = without.map(({ node }) => node).join(', ')
      return `on ${have} of ${voters.length} voters only, not on ${names}`
    })
    if (shortfalls.includes(undefined)) return
    const entry = `the committed entry ${index} of term ${term}`
    throw new Violation(`group ${group}: ${entry} is durable ${shortfalls.join('; ')}`)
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
        `group ${group}: replica ${from} votes for ${before} and for ${to} in term ${term}`
      )
    }
    this.#votes.set(key, to)
    const durable = this.#logs.get(name)?.group(group)?.hardState
    if (durable !== undefined) {
      if (durable.term > term || (durable.term === term && durable.vote === to)) return
    }
    throw new Violation(
      `group ${group}: replica ${from} votes for ${to} in term ${term}, and its disk knows only ` +
        `of term ${durable?.term}, vote ${durable?.vote}`
    )
  }

  #checkAcknowledgement(name: NodeId, group: GroupId, message: Reply, term: Term): void {
    const { index } = message
    const durable = this.#logs.get(name)?.group(group)
    if (hasEntry(durable, index, term)) return
    // It left that term for good, and a later leader, elected by a majority that did not have the
    // entry when it voted, replaced it: nobody can commit it by this word any more.
    if (durable !== undefined && durable.hardState.term > message.term) return
    throw new Violation(
      `group ${group}: ${name} acknowledges entry ${index} of term ${term}, and its disk has ` +
        `entries up to ${durable?.log.last}, term ${durable?.log.at(index)} there`
    )
  }
}

function hasEntry(durable: DurableGroup | undefined, index: Index, term: Term): boolean {
  if (durable === undefined) return false
  const { log } = durable
  return index < log.base || log.at(index) === term
}

/** The log was cut at `mark`: what stood there must be in the store by now. */
function checkCompaction(
  name: NodeId,
  store: SimulatedStore,
  group: GroupId,
  snapshot: SnapshotMetadata
): void {
  const stored = storedIndex(store, group)
  if (stored >= snapshot.index) return
  throw new Violation(
    `group ${group}: ${name} cut its log at ${snapshot.index}, and its store has the state of ${stored}`
  )
}

/** The applied index that the store has for `group`; 0: none. */
export function storedIndex(store: SimulatedStore, group: GroupId): Index {
  const pointer = store.get(pointerKey(group))
  if (pointer === undefined) return 0
  const { generation, live } = decodePointer(pointer)
  const meta = store.get(stateKey(statePrefix(group, generation), META_KEY))
  return live && meta !== undefined ? decodeMeta(meta).index : 0
}
