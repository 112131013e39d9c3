import { probe } from '../../../base/platform/code-probe.ts'
import type { RestorableFile } from '../../../base/platform/disk.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { ClusterId } from '../../../base/protocol/ids.ts'
import type { PeerId } from '../../../base/transport/transport.ts'
import type { NodeDeps } from '../../runtime/ports.ts'
import { UnusableData } from '../../runtime/unusable-data.ts'
import {
  type Identity,
  MAP_FILE,
  readBootstrapMap,
  restorableFiles,
  saveBootstrapMap,
  saveIdentity,
  saveMap
} from '../identity/identity.ts'
import {
  encodeSupersededBy,
  isDuplicateOf,
  markSuperseded,
  supersededError
} from './duplicate-cluster.ts'
import type { Membership } from './membership.ts'

interface MapManagerDeps extends Pick<NodeDeps, 'disk' | 'logger'> {
  readonly membership: Membership
  readonly localReplicas: () => {
    open(map: ClusterMap, done: () => void): void
    applyMap(map: ClusterMap): void
  }
  /** Called before the map is durable, so that a slow disk delays no revocation. */
  readonly onMapReceived: (map: ClusterMap) => void
  readonly onMapChange: (map: ClusterMap) => void
  readonly isClosed: () => boolean
  readonly broadcastRefusal: (reason: string) => void
  readonly fatal: (fault: Error) => void
  readonly onRemoved: (reason: Error) => void
}

interface ReceivedMap {
  readonly map: ClusterMap
  readonly from: PeerId | undefined
}

/** Adopts and persists new cluster maps, and joins the cluster once a map lists this node. */
export class MapManager {
  readonly #deps: MapManagerDeps
  #isOpen = false
  #isRemoved = false
  #isFormedByThisProcess = false
  #claim: { readonly cluster: ClusterId; readonly by: PeerId } | undefined
  #bootstrapMap: ClusterMap | undefined
  #joining: ClusterId | undefined
  #initialPeers: ReadonlySet<PeerId> = new Set()
  /** The newest map that is not durable yet. A save is in progress while there is one. */
  #unsaved: ReceivedMap | undefined
  #waiters: { readonly epoch: number; readonly done: () => void }[] = []

  constructor(deps: MapManagerDeps) {
    this.#deps = deps
  }

  /** Whether the replicas have been opened since the node started or joined. */
  get isOpen(): boolean {
    return this.#isOpen
  }

  /** The cluster's first map; undefined unless this node is an initial member. */
  get bootstrapMap(): ClusterMap | undefined {
    this.#bootstrapMap ??= readBootstrapMap(this.#deps.disk)
    return this.#bootstrapMap
  }

  /** The identity and the maps, with their present contents. */
  get files(): readonly RestorableFile[] {
    const { identity, map, isMember } = this.#deps.membership
    if (map === undefined || !isMember) return []
    return restorableFiles(this.#deps.disk, { identity, map, bootstrapMap: this.bootstrapMap })
  }

  /** The other nodes of the cluster's first map, if this process has joined by that map. */
  get initialPeers(): ReadonlySet<PeerId> {
    return this.#initialPeers
  }

  onClusterFormed(): void {
    this.#isFormedByThisProcess = true
  }

  /**
   * Adopts `map` if it is newer than the current one. It is saved first, so that a crash never
   * returns the node to an older map. `from` is the node that sent it.
   */
  learn(map: ClusterMap, from?: PeerId): void {
    const { membership, logger, fatal } = this.#deps
    const reason = membership.mapRejectionReason(map)
    if (!membership.isMember) {
      if (reason !== undefined) fatal(new UnusableData(reason))
      else if (this.#checkJoiningCluster(map)) this.#learnAsNewcomer(map, from)
    } else if (reason !== undefined) logger.log('warn', 'cluster map rejected', { reason })
    else this.#receive({ map, from })
  }

  /** Calls `done` once the maps that `learn` has accepted so far are in effect. */
  whenAdopted(done: () => void): void {
    if (this.#unsaved === undefined) done()
    else this.#waiters.push({ epoch: this.#unsaved.map.epoch, done })
  }

  #receive(received: ReceivedMap): void {
    const earlier = this.#unsaved
    const known = earlier?.map ?? this.#deps.membership.map
    if (received.map.epoch <= (known?.epoch ?? 0)) return
    this.#unsaved = received
    this.#deps.onMapReceived(received.map)
    if (earlier === undefined) this.#save(received)
  }

  /** Does not block, because a leader that is silent during a slow sync would lose its logs. */
  #save({ map, from }: ReceivedMap): void {
    const { membership, disk, localReplicas, onMapChange, isClosed, fatal } = this.#deps
    saveMap(disk, map, MAP_FILE, (fault) => {
      if (isClosed()) return
      if (fault !== undefined) return fatal(fault)
      membership.setMap(map, from)
      if (membership.record?.state === 'removed') this.onRemoved()
      else {
        localReplicas().applyMap(map)
        onMapChange(map)
      }
      if (this.#unsaved?.map === map) this.#unsaved = undefined
      else this.#save(this.#unsaved as ReceivedMap)
      const served = this.#waiters.filter(({ epoch }) => epoch <= map.epoch)
      this.#waiters = this.#waiters.filter(({ epoch }) => epoch > map.epoch)
      for (const { done } of served) done()
    })
  }

  #learnAsNewcomer(map: ClusterMap, from: PeerId | undefined): void {
    const { membership, disk, logger, onMapChange } = this.#deps
    if (map.epoch < (membership.map?.epoch ?? 0)) return
    const { nodeId } = membership.identity
    const joins = map.nodes.some((node) => node.id === nodeId)
    const isInitialMember = map.placements.some(({ members }) =>
      members.some(({ node, replica }) => node === nodeId && replica <= map.firstReplicas)
    )
    // An initial member must create its replicas from the cluster's first map (epoch 1), so it
    // ignores later maps until it has that one.
    if (joins && isInitialMember && map.epoch !== 1) return
    if (joins && isInitialMember && this.bootstrapMap === undefined) saveBootstrapMap(disk, map)
    if (joins) saveMap(disk, map)
    membership.setMap(map, from)
    if (membership.record?.state === 'removed') {
      this.onRemoved()
      return
    }
    if (joins) {
      const { clusterId } = map
      this.updateIdentity({ clusterId })
      if (map.epoch === 1) this.#initialPeers = new Set(membership.others)
      logger.log('info', 'joined the cluster', { clusterId, nodes: map.nodes.length })
      this.open(map, () => {})
    }
    onMapChange(map)
  }

  /**
   * Returns whether the map belongs to the cluster that this process first tried to join. Switching
   * to another cluster requires a restart, because components keep state about the first cluster.
   */
  #checkJoiningCluster({ clusterId }: ClusterMap): boolean {
    const { membership, logger, fatal } = this.#deps
    this.#joining ??= clusterId
    if (clusterId === this.#joining) return true
    const joining = `this node is joining cluster ${this.#joining}`
    const advice = `only cluster ${clusterId} is reachable now. Restart the node to join it instead`
    if (membership.map === undefined) fatal(new Error(`${joining}, but ${advice}`))
    else logger.log('warn', 'cluster map rejected', { reason: `${joining}, not ${clusterId}` })
    return false
  }

  onRemoved(): void {
    if (!this.#isRemoved) this.#deps.onRemoved(removedError())
    this.#isRemoved = true
  }

  /**
   * Called when node `by` of another cluster reports that this node has the address of one of its
   * missing members. This cluster may then be an accidental duplicate.
   */
  onAddressClaimed(cluster: ClusterId, by: PeerId): void {
    const { map, isMember } = this.#deps.membership
    if (map === undefined || !isMember) return
    if (this.#claim?.cluster !== cluster) {
      this.#claim = { cluster, by }
      const advice = 'check which of the two clusters has your data, and stop the other one'
      this.#deps.logger.log('warn', 'address claimed by another cluster', { cluster, advice })
    }
    const claim = {
      map,
      bootstrapMap: this.bootstrapMap,
      isFormedByThisProcess: this.#isFormedByThisProcess,
      hasSecondClaimant: this.#claim.by !== by
    }
    if (isDuplicateOf(cluster, claim)) this.stopAsDuplicateOf(cluster)
  }

  /**
   * Stops this node because its cluster is an accidental duplicate of `other`. Tells the peers
   * first, so that they stop too.
   */
  stopAsDuplicateOf(other: ClusterId): void {
    const { membership, disk, broadcastRefusal, onRemoved } = this.#deps
    if (this.#isRemoved || !membership.isMember) return
    this.#isRemoved = true
    probe('mesh: stops as the duplicate of an older cluster')
    markSuperseded(disk, other)
    broadcastRefusal(encodeSupersededBy(other))
    onRemoved(supersededError(membership.identity.clusterId, other))
  }

  open(map: ClusterMap, done: () => void): void {
    if (this.#deps.membership.record?.state === 'removed') throw removedError()
    this.#deps.localReplicas().open(map, () => {
      this.#isOpen = true
      done()
    })
  }

  updateIdentity(changes: Partial<Identity>): void {
    const { membership, disk } = this.#deps
    membership.identity = saveIdentity(disk, { ...membership.identity, ...changes })
  }
}

const REMOVED =
  'this node was removed from the cluster and its data was moved to other nodes. To join again ' +
  'as a new node, start it with an empty data directory'

const removedError = (): UnusableData => new UnusableData(REMOVED, { refusal: 'removed' })

export const isRemovedError = (error: unknown): boolean =>
  error instanceof UnusableData && error.refusal === 'removed'
