import { probe } from '../../../base/platform/code-probe.ts'
import type { Random } from '../../../base/platform/random.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { DialFailure } from '../../../base/transport/transport.ts'
import { backOff } from '../calls/retry.ts'
import type { RouterOptions } from '../calls/types.ts'
import type { LeaderCache } from '../leader-cache.ts'
import { RelayPicker } from './forwarding.ts'
import { rotated } from './rotation.ts'

/**
 * After a dial has had no result for this time, other addresses are tried. It may still succeed.
 */
const DIAL_TIMEOUT_MS = 10_000
const SEED_DIALS_MAX = 3
/** How many nodes are tried each time that all relays have failed. */
const RELAY_DIALS_MAX = 3
/** After this time, a pending dial no longer counts towards SEED_DIALS_MAX. */
const SEED_WAIT_MS = 500
/** A link that closes within this time is flapping. */
const FLAP_MS = 1_000
/** A link that is replaced within this time, as for a new token, causes no outage. */
const RECONNECT_MS = 1_000
/** Longer than a node holds a short poll, so a client that watches keys sends no heartbeats. */
const LINK_HEARTBEAT_MS = 4_000

/** A complete handshake takes up to this many times as long as one that is rejected. */
const HANDSHAKE_FACTOR = 3

const LISTED_ADDRESSES_MAX = 3

interface Dial {
  /** Undefined for a seed, whose node id is unknown until the link is up. */
  readonly node: NodeId | undefined
  failures: number
  /** When the dial in progress times out. After a failed dial, when the next one may start. */
  until: number
  dialling: boolean
  /** Why the last dial failed, for error messages. */
  reason: string
  failure: DialError['failure'] | undefined
}

/** Valid only while the dial is in progress. */
const startOf = ({ until }: Dial): number => until - DIAL_TIMEOUT_MS

export interface DialError {
  readonly address: string
  readonly failure: DialFailure | 'wrong-cluster'
  readonly reason: string
}

/** Dial failures that no retry can fix. */
export type Rejection = keyof typeof REJECTIONS

export const REJECTIONS = {
  'wrong-key': 'the nodes use a different cluster key',
  'wrong-cluster': 'the nodes belong to another cluster',
  'wrong-token': 'the nodes refuse the token',
  'no-token': 'the nodes require a token',
  'wrong-identity': 'the token is for another cluster',
  'not-client-address': 'a client with a token must dial the client address of a node'
} as const

const isRejection = (failure: string | undefined): failure is Rejection =>
  failure !== undefined && failure in REJECTIONS

interface LinkHistory {
  readonly upAt: number
  /** The number of consecutive short-lived links. */
  flaps: number
  /** The node is not dialled before this time. */
  until: number
}

/** `relayed`: reachable through another node. `lost`: unreachable and not being dialled. */
export type Reachability = 'linked' | 'relayed' | 'dialling' | 'lost'

export interface Outage extends Failure {
  readonly isFirstAttempt?: true
}

export class Connections {
  /** When the latest reply arrived. */
  heardAt = Number.NEGATIVE_INFINITY
  /** Unlike `rejection`, it lasts while the client dials again. */
  lastRejection: Failure | undefined
  /** When the latest outage began. A link that has brought no reply does not interrupt it. */
  #lostAt = Number.NEGATIVE_INFINITY
  readonly #links = new Set<NodeId>()
  readonly #histories = new Map<NodeId, LinkHistory>()
  readonly #dials = new Map<string, Dial>()
  readonly relays: RelayPicker
  /** Whether a dial has failed for one of the REJECTIONS since a link last came up. */
  #isRejected = false
  /** How long the last such dial took. */
  #rejectedAfterMs = 0
  /**
   * When a link was last lost or, if none was, when the first dial began. `rejection` measures its
   * grace period from this time.
   */
  #linkedAt = Number.POSITIVE_INFINITY
  readonly #seeds: readonly string[]
  readonly #cluster: Pick<LeaderCache, 'addresses'>
  readonly #random: Random
  readonly #hasSingleLink: boolean
  /** Undefined inside a node, which manages the links itself. */
  readonly #dial: ((address: string) => void) | undefined
  /** A client tries one relay after another, but a node knows which links the others have. */
  readonly #relaySource: Pick<RelayPicker, 'relayFor'>

  constructor(
    options: Pick<RouterOptions, 'seeds' | 'random' | 'local' | 'hasSingleLink'>,
    cluster: Pick<LeaderCache, 'addresses'>,
    dial: (address: string) => void
  ) {
    this.#seeds = options.seeds
    this.#cluster = cluster
    this.#random = options.random
    this.#hasSingleLink = options.hasSingleLink ?? false
    this.relays = new RelayPicker(options.random, this.#links, !options.hasSingleLink)
    this.#dial = options.local ? undefined : dial
    this.#relaySource = options.local ?? this.relays
  }

  get links(): readonly NodeId[] {
    return [...this.#links]
  }

  isLinked(node: NodeId): boolean {
    return this.#links.has(node)
  }

  linkTo(node: NodeId, now: number): NodeId {
    return this.#relaySource.relayFor(node, now) ?? node
  }

  /** The linked ones of `nodes`, or if there are none, the relayed ones. */
  reachable(nodes: readonly NodeId[], now: number): readonly NodeId[] {
    const linked = nodes.filter((node) => this.#links.has(node))
    return linked.length > 0 ? linked : this.relayed(nodes, now)
  }

  relayed(nodes: readonly NodeId[], now: number): readonly NodeId[] {
    return nodes.filter(
      (node) => !this.#links.has(node) && this.#relaySource.relayFor(node, now) !== undefined
    )
  }

  onLinkUp(node: NodeId, now: number): void {
    this.#links.add(node)
    this.#isRejected = false
    this.lastRejection = undefined
    this.relays.onLinkUp(node)
    this.#histories.set(node, { upAt: now, flaps: this.#histories.get(node)?.flaps ?? 0, until: 0 })
    for (const [address, dial] of this.#dials) {
      if (dial.node === node) this.#dials.delete(address)
    }
  }

  /** If the link keeps flapping, delays the next dial with back-off. */
  onLinkDown(node: NodeId, now: number): void {
    this.#links.delete(node)
    this.#linkedAt = now
    if (this.heardAt >= this.#lostAt) this.#lostAt = now
    const history = this.#histories.get(node)
    if (history !== undefined) {
      history.flaps = now - history.upAt < FLAP_MS ? history.flaps + 1 : 0
      history.until = history.flaps < 2 ? now : now + backOff(history.flaps, this.#random)
    }
    // Fail pending dials to this node: the transport ignored them while the link was up. Fail seed
    // dials too, because any seed address may belong to this node.
    for (const dial of this.#dials.values()) {
      if (!dial.dialling || (dial.node !== node && dial.node !== undefined)) continue
      // A single link comes from a seed, whose back-off would otherwise grow with each new token.
      if (this.#hasSingleLink && history?.flaps === 0) dial.failures = 0
      this.#fail(dial, now, 'link lost')
    }
  }

  /** The dialled addresses and their errors, as a suffix for error messages. */
  get dialErrors(): string {
    const dials = [...this.#dials].slice(0, LISTED_ADDRESSES_MAX)
    return dials.map(([address, { reason }]) => `; ${address}: ${reason}`).join('')
  }

  unreachableAddresses(downNodes: readonly NodeId[]): readonly string[] {
    const addresses: string[] = []
    if (this.#links.size === 0) return addresses
    for (const [address, { node, failures, reason }] of this.#dials) {
      const isUnreachable = node !== undefined && !this.#links.has(node) && failures > 0
      if (isUnreachable && !downNodes.includes(node)) addresses.push(`${address}: ${reason}`)
    }
    return addresses
  }

  onDialFailed({ address, reason, failure }: DialError, now: number): void {
    const dial = this.#dials.get(address)
    if (dial === undefined) return
    if (dial.dialling && isRejection(failure)) this.#rejectedAfterMs = now - startOf(dial)
    this.#fail(dial, now, reason)
    dial.failure = failure
    this.#isRejected ||= isRejection(failure)
    // If a different node now has this address, dial it again without the expected peer id.
    const [bare = address] = address.split('/p2p/')
    if (failure === 'wrong-peer' && dial.node !== undefined && this.#canDial(bare, now)) {
      this.#start([bare], undefined, now)
    }
  }

  isHeartbeatDue(now: number): boolean {
    return this.heardAt <= this.#lostAt || now - this.heardAt >= LINK_HEARTBEAT_MS
  }

  outage(now: number): Outage | undefined {
    if (this.#links.size > 0) return undefined
    if (this.lastRejection || now - this.#lostAt < RECONNECT_MS) return this.lastRejection
    const hasUntriedSeed = this.#seeds.some((seed) => !this.#dials.get(seed)?.failures)
    if (this.#histories.size > 0 || !hasUntriedSeed) return this.unreachable
    return { ...failure('unavailable', 'the client has not connected yet'), isFirstAttempt: true }
  }

  get unreachable(): Failure {
    return failure('unavailable', `no node can be reached${this.dialErrors}`)
  }

  get haveAllSeedsFailed(): boolean {
    if (this.#links.size > 0) return false
    return this.#seeds.every((seed) => this.#dials.get(seed)?.failure !== undefined)
  }

  /** A cheap precheck: if this is false, `rejection()` returns undefined. */
  get isRejected(): boolean {
    return this.#isRejected && this.#links.size === 0
  }

  /**
   * If every node that responded has rejected this client, returns the reason. If some addresses
   * are unreachable, returns undefined until the client has had no link for `graceMs`.
   */
  rejection(now: number, graceMs: number): Rejection | undefined {
    if (!this.#isRejected || this.#links.size > 0) return undefined
    if (this.#seeds.some((seed) => !this.#dials.has(seed))) return undefined
    let rejection: Rejection | undefined
    let isUndecided = false
    for (const dial of this.#dials.values()) {
      const { dialling, failure, failures } = dial
      const handshakeMs = failures === 0 ? HANDSHAKE_FACTOR * this.#rejectedAfterMs : 0
      if (dialling && now < startOf(dial) + Math.max(SEED_WAIT_MS, handshakeMs)) return undefined
      if (!dialling && isRejection(failure)) rejection ??= failure
      else if (failure !== 'wrong-peer') isUndecided = true
    }
    return isUndecided && now < this.#linkedAt + graceMs ? undefined : rejection
  }

  /** Dials `node` if necessary, one address at a time. Uses a relay until there is a link. */
  connect(node: NodeId, now: number): Reachability {
    if (this.#links.has(node)) return 'linked'
    const isRelayed = this.#relaySource.relayFor(node, now) !== undefined
    if (isRelayed && !this.relays.isRedialDue(node, now)) return 'relayed'
    const direct = this.#connectDirectly(node, now)
    return isRelayed ? 'relayed' : direct
  }

  /**
   * Dials a few more nodes. The linked ones may be cut off from the cluster, while one that leads
   * nothing, and that no call would dial, can relay.
   */
  findRelays(now: number): void {
    const unlinked = [...this.#cluster.addresses.keys()].filter((node) => !this.#links.has(node))
    for (const node of this.#drawSome(unlinked, RELAY_DIALS_MAX)) this.#connectDirectly(node, now)
  }

  /** Begins at a random item, to spread clients over the nodes. */
  #drawSome<T>(items: readonly T[], count: number): readonly T[] {
    return rotated(items, this.#random.below(Math.max(1, items.length))).slice(0, count)
  }

  #connectDirectly(node: NodeId, now: number): Reachability {
    if (this.#dial === undefined || now < (this.#histories.get(node)?.until ?? 0)) return 'lost'
    const addresses = this.#hasSingleLink ? [] : (this.#cluster.addresses.get(node) ?? [])
    const fullAddresses = addresses.map((it) => (it.includes('/p2p/') ? it : `${it}/p2p/${node}`))
    if (fullAddresses.some((address) => this.#isDialling(address, now))) return 'dialling'
    const free = fullAddresses.filter((address) => this.#canDial(address, now))
    if (this.#start(free.slice(0, 1), node, now)) return 'dialling'
    // If no node is connected, dial the seeds: all addresses in the map may be out of date.
    if (this.#links.size === 0) {
      probe('routing: the client falls back to its seeds')
      this.dialSeeds(now)
    }
    return 'lost'
  }

  /** The client's single link, unless it is new. Another link may lead to another node. */
  replaceableLink(now: number): NodeId | undefined {
    const [node] = this.#links
    if (!this.#hasSingleLink || node === undefined) return undefined
    return now - (this.#histories.get(node)?.upAt ?? now) < FLAP_MS ? undefined : node
  }

  dialSeeds(now: number): void {
    if (this.#hasSingleLink && this.#links.size > 0) return
    const dialsMax = this.#hasSingleLink ? 1 : SEED_DIALS_MAX
    const free = this.#seeds.filter((seed) => this.#canDial(seed, now))
    const isRecent = (seed: string): boolean =>
      this.#isDialling(seed, now) && now < startOf(this.#dials.get(seed) as Dial) + SEED_WAIT_MS
    const count = dialsMax - this.#seeds.filter(isRecent).length
    if (free.length > 0 && count > 0) this.#start(this.#drawSome(free, count), undefined, now)
  }

  #start(addresses: readonly string[], node: NodeId | undefined, now: number): boolean {
    for (const address of addresses) {
      const last = this.#dials.get(address)
      const until = now + DIAL_TIMEOUT_MS
      this.#dials.set(address, {
        node,
        failures: last?.failures ?? 0,
        until,
        dialling: true,
        reason: last?.failure === undefined ? 'no answer yet' : last.reason,
        failure: undefined
      })
      this.#linkedAt = Math.min(this.#linkedAt, now)
      if (node !== undefined) this.relays.onDial(node, now)
      this.#dial?.(address)
    }
    return addresses.length > 0
  }

  #isDialling(address: string, now: number): boolean {
    const dial = this.#dials.get(address)
    if (dial === undefined || !dial.dialling) return false
    if (now >= dial.until) this.#fail(dial, now)
    return dial.dialling
  }

  #canDial(address: string, now: number): boolean {
    const dial = this.#dials.get(address)
    return dial === undefined || (!dial.dialling && now >= dial.until)
  }

  #fail(dial: Dial, now: number, reason = 'no answer'): void {
    dial.dialling = false
    dial.reason = reason
    if (dial.node !== undefined) this.relays.onDialFailed(dial.node)
    dial.until = now + backOff(dial.failures + 2, this.#random)
    dial.failures++
  }
}
