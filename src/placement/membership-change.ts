import { probe } from '../platform/code-probe.ts'
import type { Member, Placement } from '../protocol/cluster-map.ts'
import type { GroupId, NodeId, ReplicaId } from '../protocol/ids.ts'
import { encodeConfiguration } from '../raft/codec.ts'
import type { ProgressView } from '../raft/progress.ts'
import { isMajority } from '../raft/quorum.ts'
import type { Configuration, Index, Term } from '../raft/types.ts'
import type { Replica } from '../replication/replica.ts'
import type { ReplicaHost } from '../replication/replica-host.ts'

/** A learner that lags by at most this many entries counts as caught up. */
const LAG_ENTRIES_MAX = 256

export interface GroupStatus {
  readonly self: ReplicaId
  /** The latest configuration, which must be committed. */
  readonly configuration: Configuration
  readonly configurationIndex: Index
  readonly lastIndex: Index
  /** Returns undefined for the leader itself. */
  readonly progress: (replica: ReplicaId) => ProgressView | undefined
  readonly isDamaged: IsDamaged
  readonly machineOf: (node: NodeId) => NodeId
}

type IsDamaged = (node: NodeId) => boolean

export type MembershipStep =
  | { readonly type: 'change'; readonly configuration: Configuration }
  /** Transfers leadership, because the leader itself is the next member to remove. */
  | { readonly type: 'transfer'; readonly to: ReplicaId }

export interface LogPosition {
  readonly term: Term
  readonly index: Index
}

/** The latest configuration in a replica's own log, which need not be committed. */
export interface KnownConfiguration extends LogPosition {
  readonly configuration: Configuration
}

/**
 * Changes the members of the groups that this node leads, one step at a time, until they match the
 * cluster map. Each step is a Raft configuration change, so an outdated map is still safe.
 */
export class MembershipChanger {
  readonly #host: ReplicaHost
  readonly #isDamaged: (node: NodeId, group: GroupId) => boolean
  readonly #machineOf: GroupStatus['machineOf']
  /** The placement that each configuration is known to match, so that a tick need not compare. */
  readonly #reached = new WeakMap<Configuration, Placement>()

  constructor(
    host: ReplicaHost,
    isDamaged: (node: NodeId, group: GroupId) => boolean,
    machineOf: GroupStatus['machineOf']
  ) {
    this.#machineOf = machineOf
    this.#host = host
    this.#isDamaged = isDamaged
  }

  /**
   * Takes the next step for each group whose members are still changing, and returns its replica.
   */
  tick(): readonly Replica[] {
    const { moving } = this
    for (const replica of moving) {
      const { raft } = replica
      const isCommitted = raft.configurationIndex <= raft.commit
      if (isCommitted && raft.committedInTerm && !raft.transferring) this.#step(replica)
    }
    return moving
  }

  get moving(): readonly Replica[] {
    const moving: Replica[] = []
    for (const replica of this.#host.replicas()) {
      if (replica.isLeader && this.#isMoving(replica)) moving.push(replica)
    }
    return moving
  }

  #isMoving({ group, raft, locations: { placement } }: Replica): boolean {
    if (raft.configurationIndex > raft.commit) return true
    const { configuration } = raft
    if (this.#reached.get(configuration) === placement) return false
    // If the members match even with every node damaged, they have exactly the placement's ids.
    // Later damage then cannot change the result.
    if (!isSettled(configuration, placement.members, () => true))
      return !isSettled(configuration, placement.members, (node) => this.#isDamaged(node, group))
    this.#reached.set(configuration, placement)
    return false
  }

  #step(replica: Replica): void {
    const { group, id, raft, locations } = replica
    const { configuration, configurationIndex } = raft
    const log = { configuration, configurationIndex, lastIndex: raft.status.lastIndex }
    const isDamaged = (node: NodeId): boolean => this.#isDamaged(node, group)
    const status = {
      self: id,
      ...log,
      progress: raft.progress.bind(raft),
      isDamaged,
      machineOf: this.#machineOf
    }
    const step = nextStep(status, locations.placement.members)
    if (step === undefined) return
    if (step.type === 'transfer') {
      probe('placement: a leader transfers leadership before its removal')
      replica.transfer(step.to)
      return
    }
    raft.propose(encodeConfiguration(step.configuration), 'configuration')
    this.#host.markDirty(replica)
  }
}

/**
 * The next step towards the members in `placement`, or undefined if the group is done or must wait.
 * New replicas join as learners and are promoted once they have caught up, to at most one voter
 * above the target size. The leader is removed last unless it shares a machine with another voter.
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
    const others = firstToRemove(status, surplus).filter(({ replica }) => replica !== self)
    return others.length > 0
      ? removeVoter(status, others, desired)
      : transferLeadership(status, voters)
  }
  const ready = members.find(
    ({ voter, node, replica }) => !voter && !isDamaged(node) && hasCaughtUp(status, replica)
  )
  const inactive = surplus.filter(({ replica }) => !isActive(status, replica))
  // Remove dead voters before promoting. Otherwise the majority would depend on the new voter, and
  // its failure would leave the group unable to change its configuration.
  if (ready !== undefined && inactive.length > 0) return removeVoter(status, inactive, desired)
  if (ready !== undefined) {
    const voting = members.map((one) => (one === ready ? { ...one, voter: true } : one))
    return changeTo(voting, desired)
  }
  // Find surplus replicas on nodes that should get a new replica. A damaged replica must leave its
  // node before its replacement can start there.
  const blocking = surplus.filter(({ node }) => desired.some((one) => one.node === node))
  if (voters.length < desired.length || blocking.length === 0) return undefined
  return removeVoter(status, blocking, desired)
}

/** Whether the group has exactly its desired members, all of them voters. */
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
 * Returns the members in `placement`, but keeps a node's existing undamaged voter even if
 * `placement` gives the node a new replica id (after the node was removed and added back).
 * Replacing that voter would leave the group a replica short during the copy.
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

/**
 * Returns the surplus voters that are inactive or share a machine with another voter. If there are
 * none, returns all of `surplus`. Removing other voters first could temporarily leave a majority on
 * one machine.
 */
function firstToRemove(status: GroupStatus, surplus: readonly Member[]): readonly Member[] {
  const { configuration, machineOf } = status
  const sharesMachine = (one: Member): boolean =>
    configuration.members.some(
      (other) => other.voter && other !== one && machineOf(other.node) === machineOf(one.node)
    )
  const first = surplus.filter((one) => !isActive(status, one.replica) || sharesMachine(one))
  return first.length > 0 ? first : surplus
}

/** Removes a candidate, preferably an inactive voter. Returns undefined if that is unsafe now. */
function removeVoter(
  status: GroupStatus,
  candidates: readonly Member[],
  desired: readonly Member[]
): MembershipStep | undefined {
  const { members } = status.configuration
  const first = candidates.find(({ replica }) => !isActive(status, replica)) ?? candidates[0]
  const remaining = members.filter((member) => member !== first)
  const voters = remaining.filter(({ voter }) => voter).map(({ replica }) => replica)
  // The remaining voters must have an active majority.
  if (!isMajority(voters, (one) => isActive(status, one))) return undefined
  // Delay the removal if the smaller group could not survive another failure. For example, with one
  // voter inactive, five voters survive another failure but four do not.
  const areAllActive = voters.every((one) => isActive(status, one))
  const isWorse =
    failureTolerance(status, remaining) < Math.min(1, failureTolerance(status, members))
  if (voters.length > desired.length && !areAllActive && isWorse) return undefined
  return changeTo(remaining, desired)
}

/** How many more voters may fail before the majority is lost. */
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
  // Skip damaged replicas. They would refuse leadership, and the group serves no requests while a
  // transfer is pending.
  const successor = voters.find(({ replica, node }) => {
    return !status.isDamaged(node) && hasCaughtUp(status, replica)
  })
  return successor === undefined ? undefined : { type: 'transfer', to: successor.replica }
}

/**
 * Whether a follower is active, lags only slightly and has the latest configuration entry.
 * `mayRemoveReplica` relies on every voter having the entry that added it to the group.
 */
function hasCaughtUp(status: GroupStatus, replica: ReplicaId): boolean {
  const view = status.progress(replica)
  if (view === undefined || !view.recentActive || view.state !== 'replicate') return false
  return view.match >= status.configurationIndex && view.match + LAG_ENTRIES_MAX >= status.lastIndex
}

/**
 * Builds a configuration change. Members are sorted as in `desired`, because they campaign in
 * configuration order when the leader is lost.
 */
function changeTo(members: readonly Member[], desired: readonly Member[]): MembershipStep {
  const rank = ({ replica }: Member): number => {
    const found = desired.findIndex((one) => one.replica === replica)
    return found < 0 ? desired.length : found
  }
  const sorted = [...members].sort((a, b) => rank(a) - rank(b) || a.replica - b.replica)
  return { type: 'change', configuration: { members: sorted } }
}

/**
 * Whether replica `self` may be deleted, given that the configuration committed at `excludedAt`
 * does not contain it. The replica must stay if a later configuration added it. A voter would have
 * that configuration in its own log (see `hasCaughtUp`), so checking `known` is enough. Terms are
 * compared first, because an entry with an earlier term but a higher index was never committed.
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
