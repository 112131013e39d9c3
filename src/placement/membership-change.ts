import { probe } from '../platform/code-probe.ts'
import type { Member } from '../protocol/cluster-map.ts'
import type { GroupId, NodeId, ReplicaId } from '../protocol/ids.ts'
import { encodeConfiguration } from '../raft/codec.ts'
import type { ProgressView } from '../raft/progress.ts'
import { isMajority } from '../raft/quorum.ts'
import type { Configuration, Index, Term } from '../raft/types.ts'
import type { Replica } from '../replication/replica.ts'
import type { ReplicaHost } from '../replication/replica-host.ts'

/**
 * Brings the groups that are led here to the members that the cluster map wants, one step after the
 * other. Whatever it does is safe at any time and by any map: Raft sees to that.
 */
export class MembershipChanger {
  readonly #host: ReplicaHost
  readonly #isDamaged: (node: NodeId, group: GroupId) => boolean

  constructor(host: ReplicaHost, isDamaged: (node: NodeId, group: GroupId) => boolean) {
    this.#host = host
    this.#isDamaged = isDamaged
  }

  /** Call it a few times a second. */
  tick(): void {
    for (const replica of this.moving) {
      const { raft } = replica
      const isCommitted = raft.configurationIndex <= raft.commit
      if (isCommitted && raft.committedInTerm && !raft.transferring) this.#step(replica)
    }
  }

  /** Leaders here whose groups have not the members yet that they should have. */
  get moving(): readonly Replica[] {
    const moving: Replica[] = []
    for (const replica of this.#host.replicas()) {
      const { group, isLeader, raft, locations } = replica
      if (!isLeader) continue
      const isCommitted = raft.configurationIndex <= raft.commit
      const isDamaged = (node: NodeId): boolean => this.#isDamaged(node, group)
      const { members } = locations.placement
      if (!isCommitted || !isSettled(raft.configuration, members, isDamaged)) moving.push(replica)
    }
    return moving
  }

  #step(replica: Replica): void {
    const { group, id, raft, locations } = replica
    const { configuration, configurationIndex } = raft
    const log = { configuration, configurationIndex, lastIndex: raft.status.lastIndex }
    const isDamaged = (node: NodeId): boolean => this.#isDamaged(node, group)
    const status = { self: id, ...log, progress: raft.progress.bind(raft), isDamaged }
    const step = nextStep(status, locations.placement.members)
    if (step === undefined) return
    if (step.type === 'transfer') {
      probe('control: a leader makes way for who should have the group')
      replica.transfer(step.to)
      return
    }
    raft.propose(encodeConfiguration(step.configuration), 'configuration')
    this.#host.markDirty(replica)
  }
}

/** What the leader of a group sees of it. */
export interface GroupStatus {
  readonly self: ReplicaId
  /** Committed. */
  readonly configuration: Configuration
  /** See Raft. */
  readonly configurationIndex: Index
  /** Its last entry. */
  readonly lastIndex: Index
  /** Undefined of itself. */
  readonly progress: (replica: ReplicaId) => ProgressView | undefined
  readonly isDamaged: IsDamaged
}

/** Whether the replica of the group there has a state that cannot be trusted. */
export type IsDamaged = (node: NodeId) => boolean

export type MembershipStep =
  | { readonly type: 'change'; readonly configuration: Configuration }
  /** The leader has to go, and everything else is done. */
  | { readonly type: 'transfer'; readonly to: ReplicaId }

/** A learner that is behind by no more entries may vote: it has the rest within a moment. */
const LAG_ENTRIES_MAX = 256

/**
 * The next step of a group from the members that it has to those that the map wants (design §4):
 * newcomers learn first, and vote once they have caught up and the dead are gone; there is one
 * voter too many at most; whoever leads goes last. Undefined: nothing is to be done, or it has to
 * wait for somebody.
 */
export function nextStep(
  status: GroupStatus,
  placement: readonly Member[]
): MembershipStep | undefined {
  const { self, configuration, isDamaged } = status
  const { members } = configuration
  const desired = desiredMembers(placement, configuration, isDamaged)
  const missing = desired.filter((one) => !isAmong(members, one))
  const surplusLearners = members.filter((member) => !member.voter && !isAmong(desired, member))
  if (missing.length > 0 || surplusLearners.length > 0) {
    const learners = missing.map((member) => ({ ...member, voter: false }))
    return changeTo(
      [...members.filter((member) => !surplusLearners.includes(member)), ...learners],
      desired
    )
  }
  const voters = members.filter((member) => member.voter)
  const surplus = voters.filter((member) => !isAmong(desired, member))
  if (voters.length > desired.length) {
    const others = surplus.filter(({ replica }) => replica !== self)
    return others.length > 0
      ? removeVoter(status, others, desired)
      : transferLeadership(status, voters)
  }
  const ready = members.find((member) => !member.voter && hasCaughtUp(status, member.replica))
  const inactive = surplus.filter(({ replica }) => !isActive(status, replica))
  // With the dead still among the voters a majority would need the newcomer: should that die, too,
  // before they are gone, nobody could change anything any more.
  if (ready !== undefined && inactive.length > 0) return removeVoter(status, inactive, desired)
  if (ready !== undefined) {
    const voting = members.map((one) => (one === ready ? { ...one, voter: true } : one))
    return changeTo(voting, desired)
  }
  // Who takes the place of a damaged replica comes only when that has left the node.
  const blocking = surplus.filter(({ node }) => desired.some((one) => one.node === node))
  if (voters.length < desired.length || blocking.length === 0) return undefined
  return removeVoter(status, blocking, desired)
}

/** Whether the group has just the members that it should have. */
export function isSettled(
  configuration: Configuration,
  placement: readonly Member[],
  isDamaged: IsDamaged
): boolean {
  const { members } = configuration
  if (members.length !== placement.length) return false
  const desired = desiredMembers(placement, configuration, isDamaged)
  return members.every((member) => member.voter && isAmong(desired, member))
}

/**
 * Ids are for new replicas. Where a map takes a node out and the next one puts it back, the voter
 * that is still there need not go: to copy it anew would leave the group with one less meanwhile.
 */
function desiredMembers(
  placement: readonly Member[],
  { members }: Configuration,
  isDamaged: IsDamaged
): readonly Member[] {
  return placement.map((one) => {
    const existing = members.find(({ node, voter }) => voter && node === one.node)
    return existing === undefined || isDamaged(one.node) ? one : existing
  })
}

const isAmong = (members: readonly Member[], { replica }: Member): boolean =>
  members.some((member) => member.replica === replica)

/** Lets go of one of `leaving`, first of those who are silent. */
function removeVoter(
  status: GroupStatus,
  candidates: readonly Member[],
  desired: readonly Member[]
): MembershipStep | undefined {
  const { members } = status.configuration
  const first = candidates.find(({ replica }) => !isActive(status, replica)) ?? candidates[0]
  const remaining = members.filter((member) => member !== first)
  const voters = remaining.filter(({ voter }) => voter).map(({ replica }) => replica)
  // Who stays must be able to go on without the one who leaves.
  if (!isMajority(voters, (one) => isActive(status, one))) return undefined
  // On the way from five to three, four of which one is silent bear no loss, as the five still do:
  // the silent one is back soon, or somebody takes its place.
  const areAllActive = voters.every((one) => isActive(status, one))
  const isWorse =
    failureTolerance(status, remaining) < Math.min(1, failureTolerance(status, members))
  if (voters.length > desired.length && !areAllActive && isWorse) return undefined
  return changeTo(remaining, desired)
}

/** How many more voters may fall silent before a majority is lost. */
function failureTolerance(status: GroupStatus, members: readonly Member[]): number {
  const voters = members.filter(({ voter }) => voter)
  const active = voters.filter(({ replica }) => isActive(status, replica))
  return active.length - (Math.floor(voters.length / 2) + 1)
}

const isActive = ({ self, progress }: GroupStatus, replica: ReplicaId): boolean =>
  replica === self || progress(replica)?.recentActive === true

function transferLeadership(
  status: GroupStatus,
  voters: readonly Member[]
): MembershipStep | undefined {
  // Who is damaged never takes over: the group would serve nobody for as long as that is tried.
  const successor = voters.find(({ replica, node }) => {
    return !status.isDamaged(node) && hasCaughtUp(status, replica)
  })
  return successor === undefined ? undefined : { type: 'transfer', to: successor.replica }
}

/**
 * Whoever votes has the entry that made it a member: else it could be told that it may go, by one
 * who has not heard of that either.
 */
function hasCaughtUp(status: GroupStatus, replica: ReplicaId): boolean {
  const view = status.progress(replica)
  if (view === undefined || !view.recentActive || view.state !== 'replicate') return false
  return view.match >= status.configurationIndex && view.match + LAG_ENTRIES_MAX >= status.lastIndex
}

/** In the order of preference, which the group follows when its leader is lost. */
function changeTo(members: readonly Member[], desired: readonly Member[]): MembershipStep {
  const rank = ({ replica }: Member): number => {
    const found = desired.findIndex((one) => one.replica === replica)
    return found < 0 ? desired.length : found
  }
  const sorted = [...members].sort((a, b) => rank(a) - rank(b) || a.replica - b.replica)
  return { type: 'change', configuration: { members: sorted } }
}

/** A place in the log of a group. */
export interface LogPosition {
  readonly term: Term
  readonly index: Index
}

/** The latest configuration in a replica's own log, which need not be committed. */
export interface KnownConfiguration extends LogPosition {
  readonly configuration: Configuration
}

/**
 * Whether a replica may leave its node, having heard that `self` is in no configuration that was in
 * force at `told`. A later one may have taken it in since, and whoever votes has the entry that did
 * (next-step.ts). One of an earlier term that is not below `told` was never committed.
 */
export function mayRemoveReplica(
  self: ReplicaId,
  known: KnownConfiguration,
  excludedAt: LogPosition
): boolean {
  if (!known.configuration.members.some(({ replica }) => replica === self)) return true
  return (
    known.term < excludedAt.term ||
    (known.term === excludedAt.term && known.index <= excludedAt.index)
  )
}
