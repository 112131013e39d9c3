import { assert } from '../../../../../src/base/platform/assert.ts'
import type { ClusterMap, Member } from '../../../../../src/base/protocol/cluster/map.ts'
import type { ClusterChange } from '../../../../../src/base/protocol/cluster/operation.ts'
import type { NodeId, ReplicaId } from '../../../../../src/base/protocol/ids.ts'
import type {
  GroupStatus,
  MembershipStep
} from '../../../../../src/core/placement/moves/group-status.ts'
import {
  isSettled,
  mayRemoveReplica,
  nextStep
} from '../../../../../src/core/placement/moves/membership-change.ts'
import {
  isValidChange,
  leaveJoint,
  voterSetsOf,
  votersOf
} from '../../../../../src/core/raft/configuration.ts'
import { isQuorum } from '../../../../../src/core/raft/quorum.ts'
import type { Configuration, JointVoters } from '../../../../../src/core/raft/types.ts'
import { applyClusterChange } from '../../../../../src/core/state/cluster-map/cluster.ts'
import { clusterMap, nodeRecord } from '../../../../support/state/cluster-maps.ts'

export const NODES = ['a', 'b', 'c', 'd'] as const

interface ModelReplica {
  readonly id: ReplicaId
  /** The last log index that the replica has. */
  match: number
  damaged?: boolean
}

interface CommittedConfiguration extends Configuration {
  readonly index: number
  readonly term: number
}

/** A model of one group whose leader follows `nextStep`. Every entry commits immediately. */
export class MovingGroup {
  readonly #maps: ClusterMap[]
  readonly #replicas = new Map<NodeId, ModelReplica>()
  readonly #lost = new Set<NodeId>()
  readonly #configurations: CommittedConfiguration[]
  #last = 1
  #term = 1
  #leader: ReplicaId = 1

  constructor(first: readonly NodeId[]) {
    const map = clusterMap(
      NODES.map((id) => nodeRecord(id)),
      [first]
    )
    this.#maps = [map]
    const members = map.placements[0]?.members ?? []
    this.#configurations = [{ index: 1, term: 1, members }]
    for (const { node, replica } of members) this.#replicas.set(node, { id: replica, match: 1 })
  }

  get members(): readonly Member[] {
    return this.configuration.members
  }

  get configuration(): Configuration {
    const { index: _, term: __, ...configuration } = this.#latest
    return configuration
  }

  get #latest(): CommittedConfiguration {
    return this.#configurations.at(-1) as CommittedConfiguration
  }

  get isSettled(): boolean {
    return isSettled(this.configuration, this.#desired(0))
  }

  get #epoch(): number {
    return this.#maps.at(-1)?.epoch ?? 0
  }

  get present(): readonly NodeId[] {
    return NODES.filter((node) => !this.#lost.has(node))
  }

  setPlacement(nodes: readonly NodeId[]): void {
    this.#changeMap({ type: 'place', epoch: this.#epoch, targets: [{ group: 0, nodes }] })
  }

  /** Marks the replica on `node` as damaged, unless it leads. */
  damage(node: NodeId): void {
    const local = this.#replicas.get(node)
    if (local !== undefined && local.id !== this.#leader) local.damaged = true
  }

  /** Repairs the damaged members. */
  renew(): void {
    for (const { node, replica } of this.members) {
      const local = this.#replicas.get(node)
      if (local?.id === replica && !this.#lost.has(node)) local.damaged = false
    }
  }

  #changeMap(change: ClusterChange): void {
    const map = this.#maps.at(-1) as ClusterMap
    const changed = applyClusterChange(map, change)
    assert(typeof changed !== 'string', `the change was rejected: ${changed}`)
    this.#maps.push({ ...changed, epoch: map.epoch + 1 })
    this.#open()
  }

  write(entries: number): void {
    this.#last += entries
    this.#replicate()
  }

  /** Replicates up to `entries` more entries to every reachable member. */
  catchUp(entries: number): void {
    for (const { node, replica } of this.members) {
      if (this.#matchOf(node, replica) === undefined) continue
      const local = this.#replicas.get(node) as ModelReplica
      local.match = Math.min(this.#last, local.match + entries)
    }
  }

  /** Does nothing if `node` leads or is needed for the majority. */
  disconnect(node: NodeId): void {
    if (this.#replicas.get(node)?.id === this.#leader) return
    this.#lost.add(node)
    if (!this.#isAlive(this.configuration)) this.#lost.delete(node)
  }

  reconnect(node: NodeId): void {
    this.#lost.delete(node)
    this.#open()
  }

  /** Makes the replica on `node` the leader if it is a reachable, undamaged voter. */
  elect(node: NodeId): void {
    const local = this.#replicas.get(node)
    if (local === undefined || local.damaged === true || this.#lost.has(node)) return
    if (!votersOf(this.members).includes(local.id)) return
    this.#leader = local.id
    this.#term++
    local.match = this.#last
    this.write(1)
    this.#leaveJoint()
  }

  /** Takes the leader's next step, using a map that is `mapLag` changes old. */
  step(mapLag: number): MembershipStep | undefined {
    const map = this.#mapAt(mapLag)
    const step = nextStep(this.#status(), this.#desired(mapLag), map)
    if (step?.type === 'change') {
      const { configuration } = step
      if (configuration.joint !== undefined) {
        this.#checkJoint(configuration.joint, this.#desired(mapLag).length)
      } else if (this.configuration.joint === undefined)
        this.#checkSingle(configuration, this.#desired(mapLag).length)
      this.#append(configuration)
      this.#leaveJoint()
    } else if (step?.type === 'transfer') {
      const successor = this.members.find(({ replica }) => replica === step.to)
      assert(
        successor?.voter === true && successor.replica !== this.#leader,
        'the successor cannot lead'
      )
      this.elect(successor.node)
    }
    return step
  }

  /** Shows each surplus replica every past configuration that excludes it. */
  announceRemovals(mapLag: number): void {
    for (const [node, { id }] of this.#replicas) {
      const isWanted = this.#desired(mapLag).some(({ replica }) => replica === id)
      if (isWanted || this.#lost.has(node)) continue
      for (const excludedAt of this.#configurations) {
        if (!excludedAt.members.some(({ replica }) => replica === id))
          this.#onRemoval(node, excludedAt)
      }
    }
    this.#open()
  }

  #onRemoval(node: NodeId, excludedAt: CommittedConfiguration): void {
    const local = this.#replicas.get(node)
    if (local === undefined) return
    const { id, match } = local
    const known = this.#configurations.findLast(({ index }) => index <= match)
    const { term, index, members } = known ?? { term: 0, index: 0, members: [] }
    if (!mayRemoveReplica(id, { term, index, configuration: { members } }, excludedAt)) return
    assert(!votersOf(this.members).includes(id), `voter ${id} was deleted`)
    this.#replicas.delete(node)
  }

  #checkJoint({ outgoing, incoming }: JointVoters, desired: number): void {
    assert(incoming.length >= Math.min(outgoing.length, desired), 'too few voters')
  }

  #checkSingle({ members }: Configuration, desired: number): void {
    const before = votersOf(this.members)
    const after = votersOf(members)
    const kept = after.filter((id) => before.includes(id)).length
    assert(before.length + after.length - 2 * kept <= 1, 'more than one voter changes')
    assert(after.length <= Math.max(before.length, desired + 1), 'the group has two surplus voters')
    // A damaged or unreachable voter may be removed before its replacement is promoted.
    const gone = this.members.find(({ replica }) => !members.some((one) => one.replica === replica))
    const isOfUse = ({ node, replica }: Member): boolean =>
      !this.#isDamaged(node) && this.#matchOf(node, replica) !== undefined
    const spared = gone === undefined || isOfUse(gone) ? 0 : 1
    assert(after.length >= Math.min(before.length, desired) - spared, 'too few voters')
  }

  #append(next: Configuration): void {
    assert(isValidChange(this.configuration, next, this.#leader), 'Raft refuses the change')
    assert(this.#isAlive(next), 'no majority is reachable')
    this.#last++
    this.#configurations.push({ index: this.#last, term: this.#term, ...next })
    this.#replicate()
  }

  /** Does what Raft does by itself. */
  #leaveJoint(): void {
    const { configuration } = this
    if (configuration.joint?.incoming.includes(this.#leader))
      this.#append(leaveJoint(configuration, 'incoming'))
  }

  #status(): GroupStatus {
    const { members, index: configurationIndex } = this.#latest
    return {
      self: this.#leader,
      configuration: this.configuration,
      configurationIndex,
      commit: this.#last,
      lastIndex: this.#last,
      isWorking: () => true,
      isVerified: () => true,
      isDamaged: this.#isDamaged,
      machineOf: (node) => node,
      zoneOf: (node) => node,
      progress: (replica) => {
        if (replica === this.#leader) return undefined
        const node = members.find((member) => member.replica === replica)?.node ?? ''
        const match = this.#matchOf(node, replica)
        const recentActive = match !== undefined
        const state = recentActive ? 'replicate' : 'probe'
        return { match: match ?? 0, next: (match ?? 0) + 1, state, recentActive }
      }
    }
  }

  readonly #isDamaged = (node: NodeId): boolean => this.#replicas.get(node)?.damaged === true

  /** Returns undefined if the replica is missing or unreachable. */
  #matchOf(node: NodeId, replica: ReplicaId): number | undefined {
    const local = this.#replicas.get(node)
    return local?.id === replica && !this.#lost.has(node) ? local.match : undefined
  }

  #isAlive(configuration: Configuration): boolean {
    const nodes = new Map(configuration.members.map(({ replica, node }) => [replica, node]))
    const isThere = (id: ReplicaId): boolean => this.#matchOf(nodes.get(id) ?? '', id) !== undefined
    return isQuorum(voterSetsOf(configuration), isThere)
  }

  /** Commits the log on the smallest majority: the leader and the most advanced voters. */
  #replicate(): void {
    for (const voters of voterSetsOf(this.configuration)) {
      this.#replicateTo(this.members.filter(({ replica }) => voters.includes(replica)))
    }
  }

  #replicateTo(voting: readonly Member[]): void {
    const replicas = voting.flatMap(({ node, replica }) => {
      const isThere = this.#matchOf(node, replica) !== undefined
      return isThere ? [this.#replicas.get(node) as ModelReplica] : []
    })
    const rank = ({ id, match }: ModelReplica): number => (id === this.#leader ? Infinity : match)
    replicas.sort((a, b) => rank(b) - rank(a) || a.id - b.id)
    const needed = Math.floor(voting.length / 2) + 1
    for (const local of replicas.slice(0, needed)) local.match = this.#last
  }

  #desired(mapLag: number): readonly Member[] {
    return this.#mapAt(mapLag).placements[0]?.members ?? []
  }

  #mapAt(mapLag: number): ClusterMap {
    return this.#maps.at(-1 - Math.min(mapLag, this.#maps.length - 1)) as ClusterMap
  }

  /** A node holds one replica per group, so a new one opens only after the old one is gone. */
  #open(): void {
    for (const { node, replica: id } of this.#desired(0)) {
      if (!this.#replicas.has(node) && !this.#lost.has(node))
        this.#replicas.set(node, { id, match: 0 })
    }
  }
}
