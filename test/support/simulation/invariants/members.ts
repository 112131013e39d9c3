import type { Member } from '../../../../src/base/protocol/cluster/map.ts'
import type { GroupId, NodeId, ReplicaId } from '../../../../src/base/protocol/ids.ts'
import { decodeConfiguration } from '../../../../src/core/raft/codec.ts'
import type {
  Configuration,
  Entry,
  Index,
  Ready,
  SnapshotMetadata,
  Term
} from '../../../../src/core/raft/types.ts'
import type { LogPort } from '../../../../src/core/replication/partition/replica-port.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import type { TermList } from '../durable-log.ts'
import type { DurabilityInvariants } from './durability.ts'
import { halvesOf, hasMajorities } from './majorities.ts'

type Appended = SnapshotMetadata

/**
 * Checks membership changes (Ongaro's thesis, 4.1 to 4.3). Only a leader that has committed in its
 * term changes voters, one at a time or through a joint configuration. It leaves that only after
 * majorities of both halves have stored it. A learner is promoted only after it has stored the
 * entry that added it. A voter is deleted only after its removal is committed, and replica ids are
 * never reused.
 */
export class MembershipInvariants {
  readonly #durability: DurabilityInvariants
  /** The latest committed configuration, followed by the uncommitted ones. */
  readonly #groups = new Map<GroupId, readonly Appended[]>()
  /** Every configuration ever appended, in order. */
  readonly #appended = new Map<GroupId, Configuration[]>()
  readonly #nodes = new Map<string, NodeId>()
  /** The latest term in which each replica sent a vote or an append reply. */
  readonly #promised = new Map<string, Term>()

  constructor(durability: DurabilityInvariants) {
    this.#durability = durability
  }

  activeConfigurations(group: GroupId): readonly Configuration[] {
    return this.#of(group).map(({ configuration }) => configuration)
  }

  since(group: GroupId, count: number): readonly Configuration[] {
    return this.#appended.get(group)?.slice(count) ?? []
  }

  count(group: GroupId): number {
    return this.#appended.get(group)?.length ?? 0
  }

  /** Checks that a replica always opens on the same node, and that its term has not decreased. */
  onOpened(node: NodeId, replica: LogPort): void {
    const { group, id, raft } = replica
    const key = `${group}/${id}`
    const firstNode = this.#nodes.get(key) ?? node
    if (firstNode !== node)
      throw new Violation(
        `group ${group}: replica ${id} exists on two nodes, ${firstNode} and ${node}`
      )
    this.#nodes.set(key, node)
    if (!this.#durability.isLost(node)) this.#checkTerm(node, replica)
    const { firstIndex, configuration } = raft.status
    if (firstIndex > 1 && this.#of(group).length === 0) {
      this.#groups.set(group, [{ index: firstIndex - 1, term: 0, configuration }])
    }
  }

  /** A replica may report a term as lost only if that was durable when its log was spoiled. */
  #checkTerm(node: NodeId, { group, id, raft }: LogPort): void {
    const promised = this.#promised.get(`${group}/${id}`) ?? 0
    const forgettable = raft.loss?.isTermLost ? this.#durability.forgettableTerm(node, group) : 0
    if (forgettable === undefined)
      throw new Violation(`group ${group}: replica ${id} has lost its term on an intact disk`)
    if (promised <= Math.max(raft.currentTerm, forgettable)) return
    throw new Violation(
      `group ${group}: replica ${id} restarted on ${node} with a term below its earlier term ` +
        `${promised}`
    )
  }

  /** Records that `replica` voted or replied in `term`. It must never return to a lower term. */
  onPromise(group: GroupId, replica: ReplicaId, term: Term): void {
    const key = `${group}/${replica}`
    if ((this.#promised.get(key) ?? 0) < term) this.#promised.set(key, term)
  }

  onReady(replica: LogPort, { entries }: Ready): void {
    for (const entry of entries) {
      if (entry.kind !== 'configuration') continue
      const configuration = decodeConfiguration(entry.data)
      const { index, term } = entry
      if (replica.raft.isLeader && term === replica.raft.currentTerm) {
        this.#checkChange(replica, entry, configuration)
      }
      const known = this.#of(replica.group)
      const isNew = !known.some((one) => one.index === index && one.term === term)
      const last = known[0]?.index ?? 0
      if (isNew && index > last) {
        this.#groups.set(replica.group, [...known, { index, term, configuration }])
        const appended = this.#appended.get(replica.group) ?? []
        this.#appended.set(replica.group, appended)
        appended.push(configuration)
      }
    }
  }

  onCommitted(group: GroupId, index: Index, terms: TermList): void {
    const known = this.#of(group)
    const [first, ...later] = known
    if (first === undefined || later.length === 0) return
    let latest = first
    for (const one of later) {
      const isCommitted = one.index <= index && terms.at(one.index) === one.term
      if (isCommitted && one.index > latest.index) latest = one
    }
    if (latest === first) return
    // Keep the configurations that can still commit: those after `latest` with at least its term.
    const isOpen = (one: Appended): boolean => one.index > latest.index && one.term >= latest.term
    this.#groups.set(group, [latest, ...later.filter(isOpen)])
  }

  onRemoved({ group, id }: LogPort): void {
    for (const { members } of this.activeConfigurations(group)) {
      if (!members.some(({ replica, voter }) => voter && replica === id)) continue
      throw new Violation(`group ${group}: replica ${id} is deleted while it is a voter`)
    }
  }

  #of(group: GroupId): readonly Appended[] {
    return this.#groups.get(group) ?? []
  }

  #checkChange({ group, id, raft }: LogPort, { index }: Entry, next: Configuration): void {
    const before = raft.snapshotMetadataAt(index - 1)?.configuration ?? { members: [] }
    const oldVoters = votersOf(before)
    const added = next.members.filter(({ replica, voter }) => voter && !oldVoters.has(replica))
    const prefix = `group ${group}: replica ${id}`
    if (!raft.committedInTerm) {
      throw new Violation(`${prefix} changes members before it has committed an entry in its term`)
    }
    const problem = transitionProblem(before, next)
    if (problem !== undefined) throw new Violation(`${prefix} ${problem}`)
    const known = this.#of(group).filter((one) => one.index < index && isIn(raft, one))
    const addedAt = Math.max(raft.status.firstIndex - 1, ...known.map((one) => one.index))
    const hasStored = ({ node }: Member): boolean =>
      this.#durability.has(node, group, { index: addedAt, term: raft.term(addedAt) ?? 0 })
    if (before.joint !== undefined && !hasMajorities(before, hasStored)) {
      throw new Violation(
        `${prefix} leaves a joint configuration before majorities of both halves have stored it`
      )
    }
    for (const member of added) {
      if (hasStored(member)) continue
      throw new Violation(
        `${prefix} promotes replica ${member.replica} before that replica has stored the ` +
          'entry that added it'
      )
    }
  }
}

/** Describes why a quorum of `before` and one of `next` might not overlap, if that is so. */
function transitionProblem(before: Configuration, next: Configuration): string | undefined {
  const [first = [], second] = halvesOf(next)
  const distances = halvesOf(before).map((half) => {
    const kept = half.filter(({ replica }) => first.some((one) => one.replica === replica))
    return half.length + first.length - 2 * kept.length
  })
  const changed = Math.min(...distances)
  if (before.joint !== undefined) {
    if (second === undefined && changed === 0) return undefined
    return 'leaves a joint configuration for voters that are neither of its halves'
  }
  if (second === undefined) return changed > 1 ? `changes ${changed} voters at once` : undefined
  return changed > 0 ? 'enters a joint configuration with other outgoing voters' : undefined
}

const isIn = (raft: LogPort['raft'], { index, term }: Appended): boolean =>
  raft.term(index) === term

function votersOf({ members }: Configuration): ReadonlySet<ReplicaId> {
  return new Set(members.filter(({ voter }) => voter).map(({ replica }) => replica))
}
