import type { Clock } from '../../platform/clock.ts'
import type { Logger } from '../../platform/logger.ts'
import type { NodeRecord } from '../../protocol/cluster-map.ts'
import type { Hello } from '../../protocol/handshake.ts'
import type { Status } from '../../protocol/node-messages.ts'
import type { PeerId } from '../../transport/transport.ts'
import {
  type FormationOptions,
  type Membership,
  type NodeLocation,
  recordOf
} from './membership.ts'
import type { PeerLinks } from './peer-links.ts'

/** Members of a cluster dial a node that they lost at least so often: see mesh.ts. */
export const LISTEN_MS = 1_000
/** A process that was held up has not listened meanwhile, whatever the clock says. */
const STEP_MS_MAX = 200

export interface FormationDeps {
  readonly options: FormationOptions
  readonly membership: Membership
  readonly peerLinks: PeerLinks
  readonly clock: Clock
  readonly logger: Logger
}

/** Nobody to form a cluster with yet: what this node waits for, in words. */
interface Blocked {
  readonly waitsFor: readonly string[]
}

/**
 * Decides whether this node, which belongs to no cluster, forms one, and of which nodes. What an
 * empty data directory means is not known to itself: it may be that of a first start, or of a
 * member whose disk was lost or is not mounted. So it waits for a call by other members, and forms
 * nothing while it is linked with anybody who knows of a cluster.
 *
 * With `auto` all nodes have the same seeds. The nodes that answer there form the cluster when each
 * of them is linked with all others and has no data; the one with the lowest id does it. No other
 * can while that one is there. If it ends before any of them has the map, they wait for it: with
 * its disk it has the map, and without it is another node, which begins with the others again.
 */
export class Formation {
  readonly #deps: FormationDeps
  /** What linked nodes said last, since a link came or went. */
  readonly #reports = new Map<PeerId, Pick<Status, 'epoch' | 'peers'>>()
  #lastTick: number | undefined
  #listenedMs = 0
  /** What it waited for when it was last looked at, and what the log says. */
  #lastReason = ''
  #loggedReason = ''

  constructor(deps: FormationDeps) {
    this.#deps = deps
  }

  /** `peer` said how it is. */
  onStatus(peer: PeerId, status: Pick<Status, 'epoch' | 'peers'>): void {
    if (!this.#deps.membership.isMember) this.#reports.set(peer, status)
  }

  /**
   * A link with `peer` came or went. With `auto` all have to say again whom they are linked with:
   * what one of them said before may be older than a map that it has from a node that is gone.
   */
  onLinkChange(peer: PeerId): void {
    if (this.#deps.options.bootstrap !== 'auto') this.#reports.delete(peer)
    else {
      this.#reports.clear()
      this.#listenedMs = 0
    }
  }

  /**
   * The nodes to form a cluster of now, in the order of their ids, or undefined. Call it at every
   * tick since others can call this node.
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
    if (this.#listenedMs < (options.listenMs ?? LISTEN_MS)) return undefined
    const { nodeId, storeId } = membership.identity
    const own: NodeRecord = { id: nodeId, storeId, ...self, state: 'up' }
    return [...others.map(recordOf), own].sort((a, b) => (a.id < b.id ? -1 : 1))
  }

  /** What keeps this node from belonging to a cluster, in words; empty: nothing known. */
  get waitsFor(): readonly string[] {
    const others = this.#deps.membership.isMember ? [] : this.#initialPeers()
    return 'waitsFor' in others ? others.waitsFor : []
  }

  /** Writes down what this node waits for, if that lasts. Call it once a second. */
  logWaitReason(): void {
    const { waitsFor } = this
    const text = waitsFor.join(', ')
    if (text === this.#lastReason && text !== this.#loggedReason && text !== '') {
      this.#deps.logger.log('info', 'waits for a cluster', { waitsFor })
      this.#loggedReason = text
    }
    this.#lastReason = text
  }

  /** The nodes to form a cluster with. */
  #initialPeers(): readonly Hello[] | Blocked {
    const { membership, options } = this.#deps
    const { clusterId } = membership.map ?? {}
    if (clusterId !== undefined) return { waitsFor: [`cluster ${clusterId} to admit this node`] }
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
    if (expect === 1 && !peerLinks.seedsReached)
      return { waitsFor: ['its seeds: not all were reached'] }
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
      return { waitsFor: ['the nodes at its seeds, none of which is this node'] }
    const bootstrapper = hellos.find(({ bootstrap }) => bootstrap)
    if (bootstrapper !== undefined)
      return { waitsFor: [`node ${bootstrapper.nodeId}, started with --bootstrap`] }
    const others = hellos.filter(({ nodeId }) => nodes.has(nodeId))
    const mismatch = others.find(({ nodeId }) => !this.#hasSamePeers(nodeId, nodes))
    if (mismatch !== undefined)
      return { waitsFor: [`node ${mismatch.nodeId} to reach the same nodes`] }
    const [first] = others
    if (first === undefined || self < first.nodeId) return others
    return { waitsFor: [`node ${first.nodeId} to form the cluster`] }
  }

  /** Whether `peer` says that it is linked with all `nodes`, and with nobody whom we do not see. */
  #hasSamePeers(peer: PeerId, nodes: ReadonlySet<PeerId>): boolean {
    const { membership, peerLinks } = this.#deps
    const linked = this.#reports.get(peer)?.peers.map(({ node }) => node)
    if (linked === undefined) return false
    const self = membership.identity.nodeId
    const known = new Set([...linked, peer])
    if ([...nodes].some((node) => !known.has(node))) return false
    return linked.every((node) => node === self || peerLinks.link(node) !== undefined)
  }

  /** A hello is as old as its link: who belonged to no cluster then may do so now. */
  #knowsCluster({ nodeId, clusterId, epoch }: Hello): boolean {
    return clusterId !== '' || (this.#reports.get(nodeId)?.epoch ?? epoch) > 0
  }

  /** Of two that would each form a cluster of one, the one with the lower id does. */
  #hasPriority({ nodeId, bootstrap, expect }: Hello): boolean {
    if (!bootstrap || expect > 1) return false
    return this.#deps.options.expect > 1 || nodeId < this.#deps.membership.identity.nodeId
  }
}
