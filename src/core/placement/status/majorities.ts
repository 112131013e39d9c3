import { logOf } from '../../../base/protocol/cluster/log-placement.ts'
import type { NodeRecord, Placement } from '../../../base/protocol/cluster/map.ts'
import type { ClusterView } from '../../../base/protocol/cluster/view.ts'
import type { VotingNodes } from '../../../base/protocol/health/report.ts'
import type { GroupId, NodeId } from '../../../base/protocol/ids.ts'
import { majority } from '../../raft/quorum.ts'

/** Answers from a view which replicas can contribute to a majority of their group. */
export class Majorities {
  readonly #view: ClusterView
  readonly #unreachable: ReadonlySet<NodeId>
  readonly #moves: ReadonlyMap<GroupId, Placement>
  readonly #lagging = new Map<NodeId, ReadonlySet<GroupId>>()

  constructor(view: ClusterView) {
    this.#view = view
    this.#unreachable = new Set(view.unreachable)
    this.#moves = new Map(view.moving.map((move) => [move.group, move]))
    for (const [node, { lagging }] of view.reports ?? []) this.#lagging.set(node, new Set(lagging))
  }

  isReachable(node: NodeId): boolean {
    return !this.#unreachable.has(node)
  }

  isStalled(node: NodeId): boolean {
    return this.#view.reports?.get(node)?.isStalled === true
  }

  isLagging(node: NodeId, group: GroupId): boolean {
    return this.#lagging.get(node)?.has(group) === true
  }

  /** Whether the replica has deleted its data to make room for a snapshot. It confirms no write. */
  hasDiscarded(node: NodeId, placement: Placement): boolean {
    return this.#view.reports?.get(node)?.space?.discarded.includes(logOf(placement)) === true
  }

  /** False if either node reports that their link does not work. */
  areLinked(a: NodeId, b: NodeId): boolean {
    const { reports } = this.#view
    return !reports?.get(a)?.unlinked.includes(b) && !reports?.get(b)?.unlinked.includes(a)
  }

  /** The group needs a majority of each of these sets. */
  votersOf(placement: Placement): VotingNodes {
    const { group } = placement
    const { reports, leaders } = this.#view
    const reported = reports?.get(leaders[group] ?? '')?.voters.get(group)
    return reported ?? [votersIn(this.#moves.get(group) ?? placement)]
  }

  /** Whether enough voters are reachable and can write, so that the group can commit. */
  hasMajority(placement: Placement): boolean {
    const works = (node: NodeId): boolean =>
      this.isReachable(node) && !this.isStalled(node) && !this.hasDiscarded(node, placement)
    return isMajorityOfAll(this.votersOf(placement), works)
  }

  /**
   * The groups that could not commit without the nodes `stopped`, as voters or as relays. A moving
   * group may reach its placement at any moment, so it needs a majority there too.
   */
  groupsThatNeed(stopped: ReadonlySet<NodeId>): readonly GroupId[] {
    return this.#view.map.placements.flatMap((placement) => {
      const voters = [...this.votersOf(placement).flat(), ...votersIn(placement)]
      const matters =
        voters.some((node) => stopped.has(node)) || this.#survives(placement, new Set())
      return matters && !this.#survives(placement, stopped) ? [placement.group] : []
    })
  }

  /**
   * The groups that have no majority of voters outside a zone, even if all nodes run. A cluster
   * within one zone is not meant to survive its loss, and has none.
   */
  groupsByCriticalZone(): ReadonlyMap<string, readonly GroupId[]> {
    const { nodes, placements } = this.#view.map
    const members = nodes.filter(({ state }) => state !== 'removed')
    const zones = new Map(members.map(({ id, zone }) => [id, zone]))
    const critical = new Map<string, GroupId[]>()
    if (new Set(zones.values()).size === 1) return critical
    for (const placement of placements) {
      const sets = this.votersOf(placement)
      for (const zone of new Set(sets.flat().map((node) => zones.get(node)))) {
        if (!zone || isMajorityOfAll(sets, (node) => zones.get(node) !== zone)) continue
        critical.getOrInsert(zone, []).push(placement.group)
      }
    }
    return critical
  }

  #survives(placement: Placement, stopped: ReadonlySet<NodeId>): boolean {
    const remains = (node: NodeId): boolean => !stopped.has(node) && this.#canWrite(node)
    const isReady = (node: NodeId): boolean =>
      remains(node) && !this.isLagging(node, placement.group)
    // A new replica votes only once it has caught up, so it may still lag now.
    return (
      this.#canCommit(this.votersOf(placement), isReady, stopped) &&
      this.#canCommit([votersIn(placement)], remains, stopped)
    )
  }

  #canWrite(node: NodeId): boolean {
    return this.isReachable(node) && !this.isStalled(node) && !this.#view.full.includes(node)
  }

  /** Whether some voter that `counts` reaches a majority of such voters, directly or by a relay. */
  #canCommit(sets: VotingNodes, counts: (node: NodeId) => boolean, stopped: ReadonlySet<NodeId>) {
    const canRelay = ({ id, state }: NodeRecord): boolean =>
      state !== 'removed' && !stopped.has(id) && this.isReachable(id)
    const reaches = (a: NodeId, b: NodeId): boolean =>
      this.areLinked(a, b) ||
      this.#view.map.nodes.some(
        (it) => canRelay(it) && this.areLinked(a, it.id) && this.areLinked(it.id, b)
      )
    const leaders = sets.flat().filter(counts)
    return leaders.some((leader) =>
      isMajorityOfAll(sets, (node) => counts(node) && reaches(leader, node))
    )
  }
}

const votersIn = ({ members }: Placement): readonly NodeId[] =>
  members.filter(({ voter }) => voter).map(({ node }) => node)

const isMajorityOfAll = (sets: VotingNodes, counts: (node: NodeId) => boolean): boolean =>
  sets.every((voters) => voters.filter(counts).length >= majority(voters.length))
