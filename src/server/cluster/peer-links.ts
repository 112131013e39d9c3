import type { Logger } from '../../platform/logger.ts'
import type { Random } from '../../platform/random.ts'
import type { GroupId, NodeId } from '../../protocol/ids.ts'
import type { KnownPeer } from '../../protocol/node-messages.ts'
import { DIAL_FAILURES, needsOperator } from '../../transport/errors.ts'
import type { DialFailure, Link, PeerId, Transport } from '../../transport/transport.ts'

/** Who asks a node for something: a client, another node for its callers, or this very node. */
export type Caller = 'client' | 'peer' | 'self'

interface DialState {
  readonly addresses: readonly string[]
  /** Which of the addresses is next. */
  next: number
  /** No dial before this time, on the monotonic clock. */
  notBefore: number
  backoffMs: number
  /** A dial is under way. */
  pending: string | undefined
  /** The link closed a moment ago: a refused dial now means that the process is gone. */
  isSuspect: boolean
  /** The other side keeps the link: it is worth dialling at once when it breaks. */
  isAccepted: boolean
  /** For a seed: whose address it is, as that node says or as a dial has shown. */
  peer: PeerId | undefined
  /** For a seed: who answered the last dial. */
  answeredBy: PeerId | undefined
}

/** A seed, and which node answers there; undefined: none does at present. */
export interface SeedState {
  readonly address: string
  readonly node: PeerId | undefined
}

const BACKOFF_MS_MIN = 100
/** Between dials of a node that ends each link at once. */
const BACKOFF_MS_MAX = 2_000
/**
 * Between dials of an address where nobody answers. With the times below a lost member is dialled
 * at least once a second: a node that starts there without data waits so long for the call, and
 * forms a cluster of its own if none comes (LISTEN_MS).
 */
const UNREACHABLE_BACKOFF_MS_MAX = 400
/** The higher of two ids leaves the dialling to the lower, for so long. */
const HIGHER_ID_DELAY_MS = 300
/** A dial whose answer is this late brought nothing new: a link to that peer stood already. */
const DIAL_MS_MAX = 10_000

/**
 * Keeps a link to every node there should be one to: dials seeds until somebody answers, members of
 * the map always, with a back-off of its own (libp2p's keep-alive gives up after five tries).
 */
export class PeerLinks {
  readonly #transport: Transport
  readonly #random: Random
  readonly #onProcessExit: (peer: PeerId) => void
  readonly #isEligible: (peer: PeerId) => boolean
  readonly #verifiesSeeds: () => boolean
  readonly #seeds: DialState[]
  readonly #targets = new Map<PeerId, DialState>()
  readonly #links = new Map<PeerId, Link>()
  readonly #lostAt = new Map<PeerId, number>()
  readonly #damagedGroups = new Map<PeerId, ReadonlySet<GroupId>>()

  constructor(
    transport: Transport,
    options: {
      readonly seeds: readonly string[]
      readonly random: Random
      /** The peer's process is certainly gone: its address refuses connections. */
      readonly onProcessExit: (peer: PeerId) => void
      /** Whether neither the peer's clock nor its disk is a reason to keep leadership from it. */
      readonly isEligible: (peer: PeerId) => boolean
      /** Whether each seed is dialled, although a linked node says that the address is its own. */
      readonly verifiesSeeds: () => boolean
    }
  ) {
    this.#transport = transport
    this.#random = options.random
    this.#onProcessExit = options.onProcessExit
    this.#isEligible = options.isEligible
    this.#verifiesSeeds = options.verifiesSeeds
    // The node at a seed may have lost its disk, and have another id since.
    this.#seeds = [...new Set(options.seeds)].map((address) => {
      return newDialState([...new Set([address, withoutPeer(address)])])
    })
  }

  link(peer: PeerId): Link | undefined {
    return this.#links.get(peer)
  }

  callerOf(peer: PeerId): Caller {
    if (peer === this.#transport.self) return 'self'
    return this.#links.has(peer) ? 'peer' : 'client'
  }

  /** Whether `peer` is linked, or was within the last `ms`. */
  isReachable(peer: PeerId, ms: number, now: number): boolean {
    return (
      this.#isLinkedOrSelf(peer) || now - (this.#lostAt.get(peer) ?? Number.NEGATIVE_INFINITY) < ms
    )
  }

  /** Groups that the replica on `peer` must not lead, as it says itself. */
  setDamagedGroups(peer: PeerId, groups: readonly GroupId[]): void {
    this.#damagedGroups.set(peer, new Set(groups))
  }

  /** Whether `peer` is linked and may be made leader of `group`. */
  mayLead(peer: PeerId, group: GroupId): boolean {
    return this.#links.has(peer) && this.#isEligible(peer) && !this.isDamaged(peer, group)
  }

  /** Whether `peer` said that its replica of `group` must not lead: it is damaged. */
  isDamaged(peer: PeerId, group: GroupId): boolean {
    return this.#damagedGroups.get(peer)?.has(group) === true
  }

  links(): Iterable<Link> {
    return this.#links.values()
  }

  /** Whether each seed was reached: its node is linked, or is this very node. */
  get seedsReached(): boolean {
    return this.#seeds.every(({ peer }) => peer !== undefined && this.#isLinkedOrSelf(peer))
  }

  /** Each seed, with the linked node, or this very node, that answered a dial there. */
  get seeds(): readonly SeedState[] {
    return this.#seeds.map(({ addresses, answeredBy: onDialAnswered }) => {
      const node =
        onDialAnswered !== undefined && this.#isLinkedOrSelf(onDialAnswered)
          ? onDialAnswered
          : undefined
      return { address: addresses[0] as string, node }
    })
  }

  /** The seed by which `address` was dialled, as it was given. */
  seedAt(address: string | undefined): string | undefined {
    if (address === undefined) return undefined
    return this.#seeds.find(({ addresses }) => addresses.includes(address))?.addresses[0]
  }

  /** A node there should be a link to. Later addresses replace earlier ones. */
  addTarget({ node, addresses }: KnownPeer): void {
    for (const seed of this.#seeds) {
      if (addresses.includes(withoutPeer(seed.addresses[0] as string))) seed.peer = node
    }
    if (node === this.#transport.self || addresses.length === 0) return
    const known = this.#targets.get(node)
    if (known !== undefined && sameAddresses(known.addresses, addresses)) return
    this.#targets.set(node, newDialState(addresses))
  }

  /** A node that there should be no link to any more. */
  removeTarget(node: PeerId): void {
    this.#targets.delete(node)
  }

  /** Linked nodes with their addresses, to tell others. */
  linkedPeers(): KnownPeer[] {
    return [...this.#links.keys()].map((node) => {
      return { node, addresses: this.#targets.get(node)?.addresses ?? [] }
    })
  }

  onLinkUp(link: Link): void {
    this.#links.set(link.peer, link)
    const target = this.#targets.get(link.peer)
    if (target !== undefined) {
      target.isSuspect = false
      target.isAccepted = false
      target.pending = undefined
    }
    for (const state of [...this.#seeds, ...this.#targets.values()]) {
      if (link.address === undefined || state.pending !== link.address) continue
      state.pending = undefined
      // The other side may hang up at once, time and again.
      state.backoffMs = Math.min(state.backoffMs * 2, BACKOFF_MS_MAX)
      state.peer = link.peer
      state.answeredBy = link.peer
    }
  }

  /** The dial of `address` brought no link of its own: there is one with `peer`, who answered. */
  onDialAnswered(address: string, peer: PeerId, now: number): void {
    for (const seed of this.#seeds) {
      if (seed.pending !== address) continue
      seed.pending = undefined
      seed.notBefore = now + seed.backoffMs
      seed.peer = peer
      seed.answeredBy = peer
    }
  }

  /** `peer` has let us in: it talks to us as to a node of its cluster. */
  markAccepted(peer: PeerId): void {
    const target = this.#targets.get(peer)
    if (target?.isAccepted !== false) return
    target.isAccepted = true
    target.backoffMs = BACKOFF_MS_MIN
    for (const seed of this.#seeds) if (seed.peer === peer) seed.backoffMs = BACKOFF_MS_MIN
  }

  /** Redials at once: a refusal then tells that the process, not the network, went away. */
  onLinkDown(peer: PeerId, now: number): void {
    this.#links.delete(peer)
    this.#lostAt.set(peer, now)
    const target = this.#targets.get(peer)
    if (target === undefined) return
    target.isSuspect = true
    if (target.isAccepted) this.#dial(target, now)
    else this.#backOff(target, now, BACKOFF_MS_MAX)
  }

  onDialFailed(address: string, failure: DialFailure, now: number): void {
    for (const seed of this.#seeds) {
      if (seed.pending !== address) continue
      this.#backOff(seed, now, UNREACHABLE_BACKOFF_MS_MAX)
      seed.answeredBy = undefined
      // A machine may not reach itself by the address at which others do.
      if (failure !== 'self' && !this.#isOwn(address)) continue
      seed.peer = this.#transport.self
      seed.answeredBy = this.#transport.self
    }
    for (const [peer, target] of this.#targets) {
      if (target.pending !== address) continue
      this.#backOff(target, now, UNREACHABLE_BACKOFF_MS_MAX)
      if (failure === 'refused' && target.isSuspect && !this.#links.has(peer)) {
        target.isSuspect = false
        this.#onProcessExit(peer)
      }
    }
  }

  /** Dials what is due. Call it a few times a second. */
  tick(now: number): void {
    for (const seed of this.#seeds) {
      const peer = this.#verifiesSeeds() ? seed.answeredBy : seed.peer
      const reached = peer !== undefined && this.#isLinkedOrSelf(peer)
      if (!reached && isDue(seed, now)) this.#dialSeed(seed, now)
    }
    for (const [peer, target] of this.#targets) {
      if (this.#links.has(peer)) continue
      const delayMs = peer < this.#transport.self ? HIGHER_ID_DELAY_MS : 0
      if (isDue(target, now - delayMs)) this.#dial(target, now)
    }
  }

  #isOwn(address: string): boolean {
    return this.#transport.addresses().some((own) => withoutPeer(own) === withoutPeer(address))
  }

  #isLinkedOrSelf(peer: PeerId): boolean {
    return peer === this.#transport.self || this.#links.has(peer)
  }

  /**
   * A transport does not dial an address with the id of a linked peer: the id says who is there.
   */
  #dialSeed(seed: DialState, now: number): void {
    const [address = ''] = seed.addresses
    const [, peer = ''] = address.split('/p2p/')
    this.#dial(seed, now)
    if (seed.pending === address && this.#links.has(peer)) this.onDialAnswered(address, peer, now)
  }

  #dial(target: DialState, now: number): void {
    const address = target.addresses[target.next % target.addresses.length] as string
    target.next++
    target.pending = address
    target.notBefore = now + target.backoffMs
    this.#transport.dial(address)
  }

  #backOff(target: DialState, now: number, backoffMsMax: number): void {
    target.pending = undefined
    target.backoffMs = Math.min(target.backoffMs, backoffMsMax)
    target.notBefore = now + target.backoffMs + this.#random.below(BACKOFF_MS_MIN)
    target.backoffMs = Math.min(target.backoffMs * 2, backoffMsMax)
  }
}

function newDialState(addresses: readonly string[]): DialState {
  return {
    addresses,
    next: 0,
    notBefore: 0,
    backoffMs: BACKOFF_MS_MIN,
    pending: undefined,
    isSuspect: false,
    isAccepted: false,
    peer: undefined,
    answeredBy: undefined
  }
}

function isDue({ pending, notBefore }: DialState, now: number): boolean {
  return now >= (pending === undefined ? notBefore : notBefore + DIAL_MS_MAX)
}

function withoutPeer(address: string): string {
  const at = address.indexOf('/p2p/')
  return at < 0 ? address : address.slice(0, at)
}

function sameAddresses(a: readonly string[], b: readonly string[]): boolean {
  return a.length === b.length && a.every((address, i) => address === b[i])
}

/** What each reason asks of the operator of the refused node. */
const REFUSAL_EXPLANATIONS: Readonly<Record<string, string>> = {
  lost_member_address: 'it belongs to another cluster, at the address of a member that is missing',
  removed: 'it was removed from the cluster and joins again only with an empty data directory',
  stale_disk: 'its data directory is an older copy, or a copy of it runs elsewhere',
  store_mismatch: 'the cluster knows this node with another data directory',
  unknown_node: 'the cluster does not know this node',
  wrong_cluster: 'it belongs to another cluster'
}

/** Anybody can dial us under ever new names. */
const LOGGED_PEERS_MAX = 1_000

/**
 * Writes down what becomes of links, and who will not talk to whom. What is tried again and again
 * is told when it changes.
 */
export class LinkLog {
  /** Links that we refused. */
  refusedCount = 0
  readonly #logger: Logger
  /** Which nodes refuse this one, and why. */
  readonly #refusedBy = new Map<NodeId, string>()
  readonly #refused = new Map<PeerId, string>()
  readonly #dialFailures = new Map<string, DialFailure>()

  constructor(logger: Logger) {
    this.#logger = logger
  }

  /** Why this node is not ready, as far as others are to blame. */
  get reasons(): readonly string[] {
    return [...this.#refusedBy].map(
      ([node, reason]) => `node ${node} refuses this node: ${explainRefusal(reason)}`
    )
  }

  onLinkUp({ peer, role, address }: Link): void {
    this.#refused.delete(peer)
    if (address !== undefined) this.#dialFailures.delete(address)
    const addressField = address === undefined ? {} : { address }
    this.#logger.log(role === 'node' ? 'info' : 'debug', 'link up', { peer, role, ...addressField })
  }

  /** `wasNode`: the link was one with a node of the cluster. */
  onLinkDown(peer: PeerId, reason: string, wasNode: boolean): void {
    this.#logger.log(wasNode ? 'info' : 'debug', 'link down', { peer, reason })
  }

  onDialFailed(address: string, failure: DialFailure): void {
    if (failure === 'self' || !updateIfChanged(this.#dialFailures, address, failure)) return
    const level = needsOperator(failure) || failure === 'wrong-peer' ? 'warn' : 'info'
    this.#logger.log(level, 'dial failed', { address, failure, advice: DIAL_FAILURES[failure] })
  }

  /** We refuse `peer`. */
  onPeerRefused(peer: PeerId, reason: string): void {
    this.refusedCount++
    if (updateIfChanged(this.#refused, peer, reason)) {
      this.#logger.log('warn', 'peer refused', { peer, reason: explainRefusal(reason) })
    }
  }

  /** `node` refuses us. */
  onRefusedBy(node: NodeId, reason: string): void {
    if (updateIfChanged(this.#refusedBy, node, reason)) {
      this.#logger.log('error', 'refused', { by: node, reason: explainRefusal(reason) })
    }
  }

  /** `node` talks to us again. */
  onAcceptedBy(node: NodeId): void {
    this.#refusedBy.delete(node)
  }
}

function updateIfChanged<V>(known: Map<string, V>, name: string, value: V): boolean {
  if (known.get(name) === value) return false
  const [oldest] = known.keys()
  if (known.size >= LOGGED_PEERS_MAX && oldest !== undefined) known.delete(oldest)
  known.set(name, value)
  return true
}

const explainRefusal = (reason: string): string =>
  Object.hasOwn(REFUSAL_EXPLANATIONS, reason)
    ? `${reason}, ${REFUSAL_EXPLANATIONS[reason]}`
    : reason
