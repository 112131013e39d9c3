import type { NodeRecord } from '../../../base/protocol/cluster/map.ts'
import type { Hello } from '../../../base/protocol/links/handshake.ts'
import type { KnownPeer, Status } from '../../../base/protocol/links/node-messages.ts'
import { REDIAL_MS, TICK_MS } from '../../../base/protocol/timing.ts'
import type { PeerId, Transport } from '../../../base/transport/transport.ts'
import type { FormationOptions, NodeDeps } from '../../runtime/ports.ts'
import type { PeerLinks } from '../links/seed-and-member-links.ts'
import { type Membership, type NodeLocation, recordOf } from './membership.ts'

/**
 * How long a node without data waits before forming a cluster, so that an existing cluster has time
 * to dial it. Otherwise a member that has lost its disk would form a new cluster.
 */
export const LISTEN_MS = 2.5 * REDIAL_MS
/**
 * The same if other machines can dial the node. No round trip is known yet. At 600 ms, a member
 * needs two of them and its back-off to give up one dial and open the next connection.
 */
export const REMOTE_LISTEN_MS = 2_500
/**
 * The most that one tick counts towards LISTEN_MS. A longer gap means that the process was paused
 * and could not accept connections.
 */
const STEP_MS_MAX = 2 * TICK_MS

interface FormationDeps extends Pick<NodeDeps, 'clock' | 'logger'> {
  readonly options: FormationOptions
  readonly membership: Membership
  readonly peerLinks: PeerLinks
  readonly transport: Pick<Transport, 'hasHandshakeOlderThan'>
}

interface Blocked {
  readonly waitsFor: readonly string[]
}

/**
 * Decides whether a node without a cluster forms one, and with which nodes. An empty data directory
 * can mean a first start or a member whose disk is lost or not mounted. The node therefore first
 * waits to be dialled, and forms no cluster while a linked node knows of one.
 *
 * With `auto`, all nodes have the same seeds. The seed node with the lowest id forms the cluster
 * once all seed nodes are linked with each other and none has data. If that node dies before it
 * sends the map, the others wait for it: it returns either with the map on its disk or as a new
 * node, in which case formation starts over.
 */
export class Formation {
  readonly #deps: FormationDeps
  readonly #reports = new Map<PeerId, Pick<Status, 'epoch' | 'peers'>>()
  #lastTick: number | undefined
  #listenedMs = 0
  #needsAdmission = false
  #lastReason = ''
  #loggedReason = ''

  constructor(deps: FormationDeps) {
    this.#deps = deps
  }

  /** A cluster exists, so this node must not form one between its refused links. */
  onNotAdmitted(): void {
    this.#needsAdmission = true
  }

  onStatus(peer: PeerId, status: Pick<Status, 'epoch' | 'peers'>): void {
    if (!this.#deps.membership.isMember) this.#reports.set(peer, status)
  }

  /**
   * Discards the last status of `peer`. With `bootstrap: 'auto'`, discards all statuses and
   * restarts the LISTEN_MS wait, because `peer` may have formed a cluster with the others just
   * before it disconnected.
   */
  onLinkChange(peer: PeerId): void {
    if (this.#deps.options.bootstrap !== 'auto') this.#reports.delete(peer)
    else {
      this.#reports.clear()
      this.#listenedMs = 0
    }
  }

  /**
   * Returns the initial members, sorted by id, if this node should form a cluster now. Call it at
   * each tick once the transport accepts connections.
   */
  tick(self: NodeLocation): readonly NodeRecord[] | undefined {
    const { membership, clock, options } = this.#deps
    if (membership.isMember) return undefined
    const now = clock.monotonic()
    this.#listenedMs += Math.min(now - (this.#lastTick ?? now), STEP_MS_MAX)
    this.#lastTick = now
    const others = this.#initialPeers()
    if ('waitsFor' in others) {
      if (options.bootstrap === 'auto') this.#listenedMs = 0
      return undefined
    }
    if (this.#isListening) return undefined
    const { nodeId, storeId } = membership.identity
    const own: NodeRecord = { id: nodeId, storeId, ...self, state: 'up' }
    return [...others.map(recordOf), own].sort((a, b) => (a.id < b.id ? -1 : 1))
  }

  /** A connection that was opened in time may complete its handshake, which can take seconds. */
  get #isListening(): boolean {
    const { listenMs = LISTEN_MS } = this.#deps.options
    const overdueMs = this.#listenedMs - listenMs
    if (overdueMs < 0) return true
    return listenMs > 0 && this.#deps.transport.hasHandshakeOlderThan?.(overdueMs) === true
  }

  /**
   * The linked nodes to list in a status for `peer`. Only a node that may form the cluster
   * exchanges whole lists, which between all pairs would take n³ bytes. Others are told just of
   * those nodes. Such a list omits its receiver, so it never passes for a whole one in
   * `#hasSamePeers`.
   */
  peersFor(peer: PeerId): readonly KnownPeer[] {
    const { membership, peerLinks } = this.#deps
    const self = membership.identity.nodeId
    const first = this.#firstSeedNode()
    const mayForm = (node: PeerId): boolean =>
      node === first ||
      (node === self ? membership.wantsToForm : membership.hello(node)?.bootstrap === true)
    // The peer may have other seeds, or run a release that always exchanges whole lists.
    const sendsWholeList = this.#reports.get(peer)?.peers.some(({ node }) => node === self)
    const linked = peerLinks.linkedPeers()
    if (mayForm(self) || mayForm(peer) || sendsWholeList) return linked
    return linked.filter(({ node }) => mayForm(node))
  }

  /** With `auto`, the seed node with the lowest id, once all seeds are reached. */
  #firstSeedNode(): PeerId | undefined {
    const { options, peerLinks } = this.#deps
    const nodes = options.bootstrap === 'auto' ? peerLinks.seeds.map(({ node }) => node) : []
    return nodes.includes(undefined) ? undefined : nodes.sort()[0]
  }

  get waitsFor(): readonly string[] {
    const others = this.#deps.membership.isMember ? [] : this.#initialPeers()
    return 'waitsFor' in others ? others.waitsFor : []
  }

  /** Logs what the node waits for, once the reason is stable. Call it once a second. */
  logWaitReason(): void {
    const { waitsFor } = this
    const text = waitsFor.join(', ')
    if (text === this.#lastReason && text !== this.#loggedReason && text !== '') {
      this.#deps.logger.log('info', 'waiting to form or join a cluster', { waitsFor })
      this.#loggedReason = text
    }
    this.#lastReason = text
  }

  #initialPeers(): readonly Hello[] | Blocked {
    const { membership, options } = this.#deps
    const { clusterId } = membership.map ?? {}
    if (clusterId !== undefined) return { waitsFor: [`cluster ${clusterId} to admit this node`] }
    if (this.#needsAdmission)
      return { waitsFor: [`an admin to run: keymesh cluster admit ${membership.identity.nodeId}`] }
    const hellos = [...membership.hellos].sort((a, b) => (a.nodeId < b.nodeId ? -1 : 1))
    const member = hellos.find((hello) => this.#knowsCluster(hello))
    if (member !== undefined) return { waitsFor: [`the cluster map of node ${member.nodeId}`] }
    if (options.bootstrap === 'auto') return this.#nodesAtSeeds(hellos)
    return options.bootstrap ? this.#expectedPeers(hellos) : { waitsFor: [] }
  }

  #expectedPeers(hellos: readonly Hello[]): readonly Hello[] | Blocked {
    const { peerLinks, options } = this.#deps
    const { expect } = options
    const count = hellos.length + 1
    if (count < expect) return { waitsFor: [`more nodes: ${count} of ${expect} are linked`] }
    if (expect === 1 && !peerLinks.seedsReached) return { waitsFor: ['all seeds to be reachable'] }
    const first = hellos.find((hello) => this.#hasPriority(hello))
    if (first !== undefined) return { waitsFor: [`node ${first.nodeId} to form the cluster`] }
    return hellos.slice(0, expect - 1)
  }

  #nodesAtSeeds(hellos: readonly Hello[]): readonly Hello[] | Blocked {
    const { membership, peerLinks } = this.#deps
    const missing = peerLinks.seeds.filter(({ node }) => node === undefined)
    if (missing.length > 0) return { waitsFor: missing.map(({ address }) => `the seed ${address}`) }
    const self = membership.identity.nodeId
    const nodes = new Set(peerLinks.seeds.map(({ node }) => node as PeerId))
    if (!nodes.has(self))
      return { waitsFor: ['the seed nodes to form the cluster (this node is not a seed)'] }
    const bootstrapper = hellos.find(({ bootstrap }) => bootstrap)
    if (bootstrapper !== undefined)
      return { waitsFor: [`node ${bootstrapper.nodeId}, started with --bootstrap`] }
    const first = this.#firstSeedNode()
    if (first !== self) return { waitsFor: [`node ${first} to form the cluster`] }
    const others = hellos.filter(({ nodeId }) => nodes.has(nodeId))
    const mismatch = others.find(({ nodeId }) => !this.#hasSamePeers(nodeId, nodes))
    if (mismatch !== undefined)
      return { waitsFor: [`node ${mismatch.nodeId} to reach the same nodes as this node`] }
    return others
  }

  /** Whether `peer` is linked to all `nodes`, and this node is linked to all peers of `peer`. */
  #hasSamePeers(peer: PeerId, nodes: ReadonlySet<PeerId>): boolean {
    const { membership, peerLinks } = this.#deps
    const linked = this.#reports.get(peer)?.peers.map(({ node }) => node)
    if (linked === undefined) return false
    const self = membership.identity.nodeId
    const known = new Set([...linked, peer])
    if ([...nodes].some((node) => !known.has(node))) return false
    return linked.every((node) => node === self || peerLinks.link(node) !== undefined)
  }

  #knowsCluster({ nodeId, clusterId, epoch }: Hello): boolean {
    return clusterId !== '' || (this.#reports.get(nodeId)?.epoch ?? epoch) > 0
  }

  /**
   * Whether the peer should form the cluster instead of this node. Only a peer that bootstraps with
   * `expect` 1 can. If this node also has `expect` 1, the lower node id wins.
   */
  #hasPriority({ nodeId, bootstrap, expect }: Hello): boolean {
    if (!bootstrap || expect > 1) return false
    return this.#deps.options.expect > 1 || nodeId < this.#deps.membership.identity.nodeId
  }
}
