import { probe } from '../../../base/platform/code-probe.ts'
import { placementOf } from '../../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap, Member, Placement } from '../../../base/protocol/cluster/map.ts'
import type { LogId, NodeId, ReplicaId } from '../../../base/protocol/ids.ts'
import { encodeConfiguration } from '../../raft/codec.ts'
import { voterSetsOf, votersOf } from '../../raft/configuration.ts'
import { isQuorum } from '../../raft/quorum.ts'
import type { Configuration, Index } from '../../raft/types.ts'
import type { LogReplica } from '../../replication/log/log-replica.ts'
import type { NodeReplicas } from '../../replication/node-replicas.ts'
import type { LogPosition } from '../../state/log/log-layout.ts'
import { changeTo, type GroupStatus, isAmong, type MembershipStep } from './group-status.ts'
import { nextJointStep, stepOutOfJoint } from './joint-steps.ts'

const NO_DATA = new Uint8Array(0)

interface ChangerDeps extends Pick<GroupStatus, 'isWorking' | 'isVerified'> {
  readonly nodeReplicas: NodeReplicas
  readonly isDamaged: (node: NodeId, group: LogId) => boolean
}

/** An empty entry that the replicas on which the next step relies must store first. */
interface Barrier {
  /** The term and the placement for which it was appended. */
  readonly purpose: string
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
  readonly #nodeReplicas: NodeReplicas
  readonly #deps: ChangerDeps
  /** The placement that each configuration is known to match, so that a tick need not compare. */
  readonly #reached = new WeakMap<Configuration, Placement>()
  readonly #barriers = new WeakMap<LogReplica, Barrier>()

  constructor(deps: ChangerDeps) {
    this.#nodeReplicas = deps.nodeReplicas
    this.#deps = deps
  }

  /**
   * Takes the next step for each group whose members are still changing, and returns its replica.
   */
  tick(map: ClusterMap): readonly LogReplica[] {
    const { moving } = this
    for (const replica of moving) {
      const { raft } = replica
      const isCommitted = raft.configurationIndex <= raft.commit
      // The members of a log stay the same during a merge, and after it the map has another's.
      if (replica.states.release !== undefined || replica.locations.placement.log !== undefined)
        continue
      if (isCommitted && raft.committedInTerm && !raft.transferring) this.#step(replica, map)
    }
    return moving
  }

  get moving(): readonly LogReplica[] {
    const moving: LogReplica[] = []
    for (const replica of this.#nodeReplicas.logs()) {
      if (replica.isLeader && this.#isMoving(replica)) moving.push(replica)
      else this.#barriers.delete(replica)
    }
    return moving
  }

  #isMoving({ raft, locations: { placement } }: LogReplica): boolean {
    if (raft.configurationIndex > raft.commit) return true
    const { configuration } = raft
    if (this.#reached.get(configuration) === placement) return false
    if (!isSettled(configuration, placement.members)) return true
    this.#reached.set(configuration, placement)
    return false
  }

  #step(replica: LogReplica, map: ClusterMap): void {
    const { raft, locations } = replica
    const step = nextStep(this.#statusOf(replica, map), locations.placement.members, map)
    if (step === undefined || !this.#isConfirmed(replica, step)) return
    this.#barriers.delete(replica)
    if (step.type === 'transfer') {
      probe('placement: a leader transfers leadership before its removal')
      replica.transfer(step.to)
      return
    }
    raft.propose(encodeConfiguration(step.configuration), 'configuration')
    this.#nodeReplicas.markDirty(replica)
  }

  /**
   * Whether the replicas on which `step` relies have stored an entry since it became due. A replica
   * counts as active for a while after it has died, and for ever if only its disk hangs. A change
   * to voters without a working majority could never be undone.
   */
  #isConfirmed(replica: LogReplica, step: MembershipStep): boolean {
    const { id, raft, locations } = replica
    if (step.type === 'change' && changesOnlyLearners(raft.configuration, step.configuration))
      return true
    const purpose = JSON.stringify([raft.currentTerm, locations.placement.members])
    const barrier = this.#barriers.get(replica)
    if (barrier?.purpose !== purpose) {
      const proposed = raft.propose(NO_DATA, 'empty')
      if (proposed.accepted) this.#barriers.set(replica, { purpose, index: proposed.index })
      this.#nodeReplicas.markDirty(replica)
      return false
    }
    const needed = step.type === 'transfer' ? [[step.to]] : voterSetsOf(step.configuration)
    return isQuorum(
      needed,
      (one) => one === id || (raft.progress(one)?.match ?? 0) >= barrier.index
    )
  }

  #statusOf({ group, id, raft }: LogReplica, { nodes }: ClusterMap): GroupStatus {
    const recordOf = (node: NodeId) => nodes.find((record) => record.id === node)
    const machineOf = (node: NodeId): NodeId => recordOf(node)?.machine ?? node
    return {
      self: id,
      configuration: raft.configuration,
      configurationIndex: raft.configurationIndex,
      commit: raft.commit,
      lastIndex: raft.status.lastIndex,
      progress: (replica) => raft.progress(replica),
      isDamaged: (node) => this.#deps.isDamaged(node, group),
      isWorking: this.#deps.isWorking,
      isVerified: this.#deps.isVerified,
      machineOf,
      zoneOf: (node) => recordOf(node)?.zone || machineOf(node)
    }
  }
}

function changesOnlyLearners(before: Configuration, after: Configuration): boolean {
  if (before.joint !== undefined || after.joint !== undefined) return false
  return votersOf(before.members).length === votersOf(after.members).length
}

/**
 * The next step towards the members in `placement`, or undefined if the group is done or must wait.
 * New replicas join as learners, and become voters once they have caught up.
 */
export function nextStep(
  status: GroupStatus,
  placement: readonly Member[],
  { nextReplica }: Pick<ClusterMap, 'nextReplica'>
): MembershipStep | undefined {
  const { configuration } = status
  const { members, joint } = configuration
  if (joint !== undefined) return stepOutOfJoint(status, joint)
  // An earlier leader had a newer map. Following this one would undo its move.
  if (members.some(({ replica }) => replica >= nextReplica)) return undefined
  const desired = desiredMembers(placement, configuration)
  const missing = desired.filter((one) => !isAmong(members, one))
  const surplusLearners = members.filter((member) => !member.voter && !isAmong(desired, member))
  if (missing.length > 0 || surplusLearners.length > 0) {
    const learners = missing.map((member) => ({ ...member, voter: false }))
    return changeTo(
      [...members.filter((member) => !surplusLearners.includes(member)), ...learners],
      desired
    )
  }
  return nextJointStep(status, desired)
}

/** Whether the group has exactly its desired members, all of them voters. */
export function isSettled(configuration: Configuration, placement: readonly Member[]): boolean {
  const { members, joint } = configuration
  if (joint !== undefined || members.length !== placement.length) return false
  const desired = desiredMembers(placement, configuration)
  return members.every((member) => member.voter && isAmong(desired, member))
}

/**
 * Returns the members in `placement`, but keeps a node's existing voter, even if
 * `placement` gives the node a new replica id (after the node was removed and added back).
 * Replacing that voter would leave the group a replica short during the copy.
 */
function desiredMembers(
  placement: readonly Member[],
  { members }: Configuration
): readonly Member[] {
  return placement.map((one) => {
    const existing = members.find(({ node, voter }) => voter && node === one.node)
    return existing ?? one
  })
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

/**
 * Whether replica `self` may tell another that it is no member. It may not if it could be left over
 * from a log that was merged before a split created the other's. That one may be an empty voter,
 * which has no configuration to compare with.
 */
export function mayConfirmRemoval(
  self: ReplicaId,
  other: { readonly group: LogId; readonly replica: ReplicaId },
  map: ClusterMap
): boolean {
  const firstId = placementOf(map, other.group)?.initialMembers?.[0]?.replica ?? 0
  return other.replica < (self < firstId ? firstId : map.nextReplica)
}
