import { initialPlacement } from '../../placement/planner.ts'
import type { Clock } from '../../platform/clock.ts'
import { probe } from '../../platform/code-probe.ts'
import type { Random } from '../../platform/random.ts'
import { Malformed } from '../../protocol/bytes.ts'
import {
  ADDRESSES_MAX,
  type ClusterMap,
  type ClusterSettings,
  encodeNodeRecord,
  isNodeRecord,
  type NodeRecord
} from '../../protocol/cluster-map.ts'
import {
  decodeHello,
  type Hello,
  isClientCompatible,
  isPeerCompatible
} from '../../protocol/handshake.ts'
import { type ClusterId, newClusterId, type StoreId, SYSTEM_GROUP } from '../../protocol/ids.ts'
import type { RequestRouter } from '../../routing/driver.ts'
import type { Link, PeerId, Transport } from '../../transport/transport.ts'
import type { Identity } from '../data/identity.ts'
import type { RollbackDetector } from '../data/rollback-detection.ts'
import { MOVE_DEFAULTS } from '../limits.ts'

/** What a node was told at its start about forming a cluster. */
export interface FormationOptions {
  /** `auto`: the nodes at the seeds form it together, once all of them are there without data. */
  readonly bootstrap: boolean | 'auto'
  readonly expect: number
  /**
   * A node without data can be called for so long before it forms a cluster: by members of one that
   * lost the node which had its address. Default: LISTEN_MS; 0 where nobody can know its address.
   */
  readonly listenMs?: number | undefined
  readonly partitions: number
  readonly replicas: number
  /** Other settings of the cluster, where they are not the usual ones. */
  readonly moves?: Partial<Omit<ClusterSettings, 'partitions' | 'replicas' | 'hash'>> | undefined
}

/** What this node is to others; part of its hello and of its record in the map. */
export interface NodeLocation {
  readonly addresses: readonly string[]
  readonly http: string
  readonly zone: string
}

export function locationOf(node: {
  readonly transport: Pick<Transport, 'addresses'>
  readonly http: string
  readonly zone: string
}): NodeLocation {
  const addresses = node.transport
    .addresses()
    .slice(0, ADDRESSES_MAX)
    .map((address) => address.replace(/\/p2p\/.*$/, ''))
  return { addresses, http: node.http, zone: node.zone }
}

/** The link must be closed with this reason, told to the life of the peer that the nonce names. */
export interface LinkRefusal {
  readonly type: 'refuse'
  readonly reason: string
  readonly bootNonce: number
  /** Of the peer; empty: it belongs to none. */
  readonly clusterId: ClusterId
}

/** A reason to refuse a node of another cluster: it answers at the address of a lost member. */
export const LOST_MEMBER_ADDRESS = 'lost_member_address'

const LOOPBACK = /^\/(ip4\/127\.|ip6\/::1\/|dns[46]?\/localhost\/)/

export type HandshakeResult =
  | { readonly type: 'welcome'; readonly hello: Hello }
  | LinkRefusal
  /** We must end: two nodes were told to form a cluster. */
  | { readonly type: 'two-bootstrappers' }

/**
 * Who may talk to us (design §4): the same cluster only; a disk that is the registered one, has not
 * been copied and has not gone back in time; and at most one bootstrapper among those that belong
 * to no cluster yet. Decides; the node machine acts.
 */
export class Membership {
  readonly #formation: FormationOptions
  #identity: Identity
  #map: ClusterMap | undefined
  #mapFrom: PeerId | undefined
  readonly #rollbackDetector: RollbackDetector
  /** See Hello.version. */
  readonly version: number
  readonly #hellos = new Map<PeerId, Hello>()

  constructor(
    identity: Identity,
    deps: {
      readonly map: ClusterMap | undefined
      readonly formation: FormationOptions
      readonly rollbackDetector: RollbackDetector
      readonly version: number
    }
  ) {
    this.#identity = identity
    // A map without membership is what a crash left of joining: it is learnt anew.
    this.#map = identity.clusterId === '' ? undefined : deps.map
    if (this.#map !== deps.map) probe('node: joined only halfway in its last life')
    this.#formation = deps.formation
    this.#rollbackDetector = deps.rollbackDetector
    this.version = deps.version
  }

  get map(): ClusterMap | undefined {
    return this.#map
  }

  get identity(): Identity {
    return this.#identity
  }

  get isMember(): boolean {
    return this.#identity.clusterId !== ''
  }

  get wantsToForm(): boolean {
    return this.#formation.bootstrap === true && !this.isMember
  }

  get expectedNodes(): number {
    return this.wantsToForm ? this.#formation.expect : 0
  }

  /** What linked nodes said of themselves when their links were made. */
  get hellos(): Iterable<Hello> {
    return this.#hellos.values()
  }

  /** Our own entry in the map. */
  get record(): NodeRecord | undefined {
    return this.#map?.nodes.find((node) => node.id === this.#identity.nodeId)
  }

  hello(peer: PeerId): Hello | undefined {
    return this.#hellos.get(peer)
  }

  setIdentity(identity: Identity): void {
    this.#identity = identity
  }

  /** `from`: who sent it, to a node that is no member: without that node it knows of no cluster. */
  setMap(map: ClusterMap, from?: PeerId): void {
    this.#map = map
    this.#mapFrom = from
  }

  checkHandshake(link: Link): HandshakeResult {
    const hello = readHello(link.hello)
    if (hello === undefined) return refuse('malformed hello')
    const isCompatible = hello.client ? isClientCompatible : isPeerCompatible
    if (!isCompatible(hello.version, this.version)) {
      const versions = `version ${hello.version}, and this node runs version ${this.version}`
      return refuse(`protocol version: it runs ${versions}`, hello)
    }
    if (hello.client !== (link.role === 'client')) return refuse('role')
    if (hello.client) return this.#checkClient(hello)
    if (hello.nodeId !== link.peer) return refuse('node id is not the peer id')
    if (!isNodeRecord(recordOf(hello))) return refuse('its addresses or names are out of bounds')
    const reason = this.isMember ? this.#nodeRefusalReason(hello, link.address) : undefined
    if (reason !== undefined) return refuse(reason, hello)
    if (this.wantsToForm && hello.bootstrap && this.expectedNodes > 1 && hello.expect > 1) {
      return { type: 'two-bootstrappers' }
    }
    this.#hellos.set(link.peer, hello)
    this.#rollbackDetector.observe(hello)
    return { type: 'welcome', hello }
  }

  onLinkDown(peer: PeerId): void {
    const storeId = this.#hellos.get(peer)?.storeId
    this.#hellos.delete(peer)
    if (!this.isMember && peer === this.#mapFrom) this.#map = undefined
    if (storeId !== undefined && !this.isRegistered(storeId)) this.#rollbackDetector.forget(storeId)
  }

  /** Whether the map names a node with this disk. */
  isRegistered(storeId: StoreId): boolean {
    return this.#map?.nodes.some((node) => node.storeId === storeId) === true
  }

  /** A status from `peer`: what its disk must never fall behind again. */
  onDurableSequence(peer: PeerId, sequence: number): void {
    const hello = this.#hellos.get(peer)
    if (hello !== undefined) this.#rollbackDetector.advance(hello.storeId, sequence)
  }

  /** What keeps this node from adopting `map` as its own, or undefined. */
  mapRejectionReason(map: ClusterMap): string | undefined {
    const { clusterId, nodeId, storeId } = this.#identity
    if (clusterId !== '' && map.clusterId !== clusterId) return 'a map of another cluster'
    if (map.clusterVersion > this.version) {
      const versions = `version ${map.clusterVersion}, and this program knows ${this.version}`
      return `the cluster runs ${versions}: start a newer one`
    }
    const record = map.nodes.find((node) => node.id === nodeId)
    if (record !== undefined && record.storeId !== storeId) {
      return 'the cluster knows this node id with another disk: start it with an empty --data'
    }
    return undefined
  }

  #checkClient(hello: Hello): HandshakeResult {
    const { clusterId } = this.#identity
    if (hello.clusterId !== '' && hello.clusterId !== clusterId) return refuse('wrong_cluster')
    return { type: 'welcome', hello }
  }

  /** Whether `peer`, which was let in, is too old since the cluster was upgraded. */
  refusalOf(peer: PeerId): LinkRefusal | undefined {
    const hello = this.#hellos.get(peer)
    const reason = hello === undefined ? undefined : this.#outdatedReason(hello)
    return reason === undefined ? undefined : refuse(reason, hello)
  }

  #outdatedReason({ version }: Hello): string | undefined {
    const { clusterVersion = 1 } = this.#map ?? {}
    if (version >= clusterVersion) return undefined
    return (
      `protocol version: the refused node runs version ${version}, and the cluster runs version ` +
      `${clusterVersion}; update that node`
    )
  }

  #nodeRefusalReason(hello: Hello, address: string | undefined): string | undefined {
    if (hello.clusterId !== '' && hello.clusterId !== this.#identity.clusterId) {
      return this.#isLostMemberAddress(address) ? LOST_MEMBER_ADDRESS : 'wrong_cluster'
    }
    const record = this.#map?.nodes.find((node) => node.id === hello.nodeId)
    if (record !== undefined && record.storeId !== hello.storeId) {
      probe('node: refuses a known node with another disk')
      return 'store_mismatch'
    }
    if (record === undefined && hello.clusterId !== '') {
      if (hello.epoch <= (this.#map?.epoch ?? 0)) return 'unknown_node'
    }
    if (record?.state === 'removed') {
      probe('node: refuses a node that was removed')
      return 'removed'
    }
    const tooOld = this.#outdatedReason(hello)
    if (tooOld !== undefined) return tooOld
    // A disk put back from a copy would vote twice and forget what it promised.
    if (!this.#rollbackDetector.isStale(hello)) return undefined
    probe('node: refuses a disk that went back')
    return 'stale_disk'
  }

  /**
   * Whether the map lists `address`, which we dialled, as that of a member that is not linked. A
   * loopback address of a member that has others is one of its own machine, not of ours.
   */
  #isLostMemberAddress(address: string | undefined): boolean {
    if (address === undefined) return false
    const bare = address.replace(/\/p2p\/.*$/, '')
    return (
      this.#map?.nodes.some(({ id, addresses, state }) => {
        if (state === 'removed' || id === this.#identity.nodeId || this.#hellos.has(id))
          return false
        const isShared = LOOPBACK.test(bare) && !addresses.every((other) => LOOPBACK.test(other))
        return addresses.includes(bare) && !isShared
      }) === true
    )
  }
}

function refuse(reason: string, hello?: Hello): LinkRefusal {
  const { bootNonce = 0, clusterId = '' } = hello ?? {}
  return { type: 'refuse', reason, bootNonce, clusterId }
}

/** Undefined: malformed. */
export function readHello(bytes: Uint8Array): Hello | undefined {
  try {
    return decodeHello(bytes)
  } catch (error) {
    if (error instanceof Malformed) return undefined
    throw error
  }
}

export function recordOf(hello: Hello): NodeRecord {
  const { nodeId, storeId, addresses, http, zone } = hello
  return { id: nodeId, storeId, addresses, http, zone, state: 'up' }
}

/**
 * The map that a cluster of `nodes` begins with, formed at `wallMs` (Unix, ms). All of them know
 * `version`.
 */
export function createBootstrapMap(
  nodes: readonly NodeRecord[],
  { partitions, replicas, moves }: FormationOptions,
  {
    random,
    wallMs,
    version
  }: { readonly random: Random; readonly wallMs: number; readonly version: number }
): ClusterMap {
  const settings = { ...MOVE_DEFAULTS, ...moves, partitions, replicas, hash: 'xxh64-0' } as const
  const { placements, nextReplica } = initialPlacement(nodes, settings, 1)
  const clusterId = newClusterId(wallMs, random.bytes(16))
  const versions = { epoch: 1, clusterVersion: version }
  const firstReplicas = nextReplica - 1
  return { clusterId, ...versions, settings, nodes, placements, firstReplicas, nextReplica }
}

const REGISTER_TIMEOUT_MS = 5_000
const REGISTER_RETRY_MS = 1_000

/**
 * Makes the cluster know this node as it is now: asks the system group to admit it, or to take its
 * new addresses, until the map shows them.
 */
export class Registration {
  readonly #localClient: RequestRouter
  readonly #membership: Membership
  readonly #clock: Clock
  #busy = false
  #notBefore = 0

  constructor(localClient: RequestRouter, membership: Membership, clock: Clock) {
    this.#localClient = localClient
    this.#membership = membership
    this.#clock = clock
  }

  /** Call it a few times a second. */
  tick(location: NodeLocation): void {
    const { map, identity, record } = this.#membership
    if (map === undefined || this.#busy || this.#clock.monotonic() < this.#notBefore) return
    if (record !== undefined && isCurrent(record, location)) return
    // A first member waits for the founding map, which is pushed to it.
    if (record !== undefined && !this.#membership.isMember) return
    const { nodeId: id, storeId } = identity
    this.#register(map, { id, storeId, ...location, state: 'up' })
  }

  #register(map: ClusterMap, node: NodeRecord): void {
    this.#busy = true
    const operation = { type: 'register-node', node: encodeNodeRecord(node) } as const
    const call = { kind: 'mutate', group: SYSTEM_GROUP, operation } as const
    this.#localClient.call(
      call,
      { timeoutMs: REGISTER_TIMEOUT_MS, trace: `register-${map.epoch}` },
      () => {
        // Whatever came of it, the map shows: it is asked again until that names us as we are.
        this.#busy = false
        this.#notBefore = this.#clock.monotonic() + REGISTER_RETRY_MS
      }
    )
  }
}

/** Whoever was given up and is back says so. */
function isCurrent(record: NodeRecord, location: NodeLocation): boolean {
  if (record.state === 'down') return false
  const same = record.http === location.http && record.zone === location.zone
  return same && record.addresses.join(' ') === location.addresses.join(' ')
}
