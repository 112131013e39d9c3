import type { Random } from '../../../base/platform/random.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { KnownPeer } from '../../../base/protocol/links/node-messages.ts'
import { ABSENT_MS, REDIAL_MS, ROUND_TRIP_MS, TICK_MS } from '../../../base/protocol/timing.ts'
import type { DialFailure, Link, PeerId, Transport } from '../../../base/transport/transport.ts'

/** The origin of a request: a client, another node, or this node's local client. */
export type Caller = 'client' | 'peer' | 'self'

interface DialState {
  readonly addresses: readonly string[]
  /** Selects the next address, round robin. */
  next: number
  /** The earliest monotonic time of the next dial. */
  notBefore: number
  backoffMs: number
  /** The address of the dial in progress. */
  pending: string | undefined
  /** Seeds only: the node that announces this address or answered there. */
  peer: PeerId | undefined
  /** Seeds only: the node that answered the last dial. */
  answeredBy: PeerId | undefined
}

interface Target {
  readonly addresses: readonly string[]
  /** Each address has its own dial state, so that a hanging dial does not delay the others. */
  readonly dials: readonly DialState[]
  /**
   * Set when the link closes. If a dial is then refused, the peer's process is assumed to have
   * exited.
   */
  isSuspect: boolean
  /** The peer accepted the last link, so it is redialled without back-off when the link closes. */
  isAccepted: boolean
  /**
   * The redial that follows a closed link, which is repeated once if its connection breaks. The
   * kernel may close the listening socket of an exiting process after its connections. Until then,
   * it accepts connections, only to reset them.
   */
  redial: DialState | undefined
}

/**
 * A seed address and the node that answered there. `node` is set only for a currently linked peer
 * or for the local node.
 */
interface SeedState {
  readonly address: string
  readonly node: PeerId | undefined
}

interface PeerLinksOptions {
  readonly seeds: readonly string[]
  readonly random: Random
  /** Called when a peer's link has closed and its address refuses connections. */
  readonly onProcessExit: (peer: PeerId) => void
  /** Whether the peer is reachable, and its health, clock and disk space allow it to lead. */
  readonly isEligible: (peer: PeerId) => boolean
  /**
   * If true, a seed address counts as reached only after it answers a dial. It is not enough
   * that a linked node announces the address.
   */
  readonly verifiesSeeds: () => boolean
}

/** The longest back-off for a peer that closes every link immediately. */
const REFUSED_BACKOFF_MS_MAX = 2_000

/**
 * Maintains links to the seeds and to all members. It has its own back-off because libp2p's
 * keep-alive gives up after five attempts.
 */
export class PeerLinks {
  readonly #transport: Transport
  readonly #options: PeerLinksOptions
  readonly #seeds: DialState[]
  readonly #targets = new Map<PeerId, Target>()
  readonly #links = new Map<PeerId, Link>()
  readonly #damagedGroups = new Map<PeerId, ReadonlySet<GroupId>>()
  readonly #discardedLogs = new Map<PeerId, readonly GroupId[]>()

  constructor(transport: Transport, options: PeerLinksOptions) {
    this.#transport = transport
    this.#options = options
    // Also dial without the peer id: a seed node that lost its disk has a new id.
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

  setDamagedGroups(
    peer: PeerId,
    groups: readonly GroupId[],
    discarded: readonly GroupId[] = []
  ): void {
    this.#discardedLogs.set(peer, discarded)
    this.#damagedGroups.set(peer, new Set(groups))
  }

  mayLead(peer: PeerId, group: GroupId): boolean {
    return this.#options.isEligible(peer) && !this.isDamaged(peer, group)
  }

  hasDiscarded(peer: PeerId, log: GroupId): boolean {
    return this.#discardedLogs.get(peer)?.includes(log) === true
  }

  isDamaged(peer: PeerId, group: GroupId): boolean {
    return this.#damagedGroups.get(peer)?.has(group) === true
  }

  links(): Iterable<Link> {
    return this.#links.values()
  }

  get seedsReached(): boolean {
    return this.#seeds.every(({ peer }) => peer !== undefined && this.#isLinkedOrSelf(peer))
  }

  get seeds(): readonly SeedState[] {
    return this.#seeds.map(({ addresses, answeredBy: peer }) => {
      const node = peer !== undefined && this.#isLinkedOrSelf(peer) ? peer : undefined
      return { address: addresses[0] as string, node }
    })
  }

  /** Returns the configured seed that the dialled `address` belongs to. */
  seedAt(address: string | undefined): string | undefined {
    if (address === undefined) return undefined
    return this.#seeds.find(({ addresses }) => addresses.includes(address))?.addresses[0]
  }

  addTarget({ node, addresses }: KnownPeer): void {
    for (const seed of this.#seeds) {
      if (addresses.includes(withoutPeer(seed.addresses[0] as string))) seed.peer = node
    }
    if (node === this.#transport.self || addresses.length === 0) return
    const known = this.#targets.get(node)
    if (known?.addresses.join() === addresses.join()) return
    const dials = addresses.map((address) => newDialState([address]))
    const state = { isSuspect: false, isAccepted: false, redial: undefined }
    this.#targets.set(node, { addresses, dials, ...state })
  }

  removeTarget(node: PeerId): void {
    this.#targets.delete(node)
  }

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
      target.redial = undefined
      for (const dial of target.dials) dial.pending = undefined
    }
    const dials = [...this.#targets.values()].flatMap((other) => other.dials)
    for (const state of [...this.#seeds, ...dials]) {
      if (link.address === undefined || state.pending !== link.address) continue
      state.pending = undefined
      // Increase the back-off even though the dial succeeded: until `markAccepted`, the peer may
      // still refuse the link.
      state.backoffMs = Math.min(state.backoffMs * 2, REFUSED_BACKOFF_MS_MAX)
      state.peer = link.peer
      state.answeredBy = link.peer
    }
  }

  /** Called when a dial reached `peer` but made no new link, because one already exists. */
  onDialAnswered(address: string, peer: PeerId, now: number): void {
    for (const seed of this.#seeds) {
      if (seed.pending !== address) continue
      seed.pending = undefined
      seed.notBefore = now + seed.backoffMs
      seed.peer = peer
      seed.answeredBy = peer
    }
  }

  markAccepted(peer: PeerId): void {
    const target = this.#targets.get(peer)
    if (target?.isAccepted !== false) return
    target.isAccepted = true
    for (const dial of target.dials) dial.backoffMs = TICK_MS
    for (const seed of this.#seeds) if (seed.peer === peer) seed.backoffMs = TICK_MS
  }

  /** Redials quickly: a refused connection distinguishes an exited process from a network fault. */
  onLinkDown(peer: PeerId, now: number): void {
    const address = this.#links.get(peer)?.address
    this.#links.delete(peer)
    const target = this.#targets.get(peer)
    if (target === undefined) return
    target.isSuspect = true
    // Redial only the last used address now. Another address, such as loopback, may refuse the
    // connection even though the peer is running.
    const first = target.dials.find(({ addresses }) => addresses[0] === address) ?? target.dials[0]
    target.redial = target.isAccepted ? first : undefined
    for (const dial of target.dials) {
      if (dial === target.redial) this.#dial(dial, now)
      else this.#backOff(dial, now, REFUSED_BACKOFF_MS_MAX)
    }
  }

  onDialFailed(address: string, failure: DialFailure, now: number): void {
    for (const seed of this.#seeds) {
      if (seed.pending !== address) continue
      this.#backOff(seed, now, REDIAL_MS)
      seed.answeredBy = undefined
      // A seed with this node's address counts as reached, even if the machine cannot dial itself.
      if (failure !== 'self' && !this.#isOwn(address)) continue
      seed.peer = this.#transport.self
      seed.answeredBy = this.#transport.self
    }
    for (const [peer, target] of this.#targets) {
      const dial = target.dials.find(({ pending }) => pending === address)
      if (dial === undefined) continue
      if (dial === target.redial) {
        target.redial = undefined
        if (failure === 'unreachable') {
          this.#dial(dial, now)
          continue
        }
      }
      this.#backOff(dial, now, REDIAL_MS)
      if (failure === 'refused' && target.isSuspect && !this.#links.has(peer)) {
        target.isSuspect = false
        this.#options.onProcessExit(peer)
      }
    }
  }

  tick(now: number): void {
    for (const seed of this.#seeds) {
      const peer = this.#options.verifiesSeeds() ? seed.answeredBy : seed.peer
      const reached = peer !== undefined && this.#isLinkedOrSelf(peer)
      if (!reached && isDue(seed, now)) this.#dialSeed(seed, now)
    }
    for (const [peer, target] of this.#targets) {
      if (this.#links.has(peer)) continue
      // The node with the higher id waits longer, so that both rarely dial at once.
      const delayMs = peer < this.#transport.self ? ROUND_TRIP_MS : 0
      for (const dial of target.dials) if (isDue(dial, now - delayMs)) this.#dial(dial, now)
    }
  }

  #isOwn(address: string): boolean {
    return this.#transport.addresses().some((own) => withoutPeer(own) === withoutPeer(address))
  }

  #isLinkedOrSelf(peer: PeerId): boolean {
    return peer === this.#transport.self || this.#links.has(peer)
  }

  /**
   * Dials a seed. The transport skips the dial if the peer in the address is already linked, so in
   * that case the seed is marked as reached here.
   */
  #dialSeed(seed: DialState, now: number): void {
    const [address = ''] = seed.addresses
    const [, peer = ''] = address.split('/p2p/')
    this.#dial(seed, now)
    if (seed.pending === address && this.#links.has(peer)) this.onDialAnswered(address, peer, now)
  }

  #dial(dial: DialState, now: number): void {
    const address = dial.addresses[dial.next % dial.addresses.length] as string
    dial.next++
    dial.pending = address
    dial.notBefore = now + dial.backoffMs
    this.#transport.dial(address)
  }

  #backOff(dial: DialState, now: number, backoffMsMax: number): void {
    dial.pending = undefined
    dial.backoffMs = Math.min(dial.backoffMs, backoffMsMax)
    dial.notBefore = now + dial.backoffMs + this.#options.random.below(TICK_MS)
    dial.backoffMs = Math.min(dial.backoffMs * 2, backoffMsMax)
  }
}

function newDialState(addresses: readonly string[]): DialState {
  return {
    addresses,
    next: 0,
    notBefore: 0,
    backoffMs: TICK_MS,
    pending: undefined,
    peer: undefined,
    answeredBy: undefined
  }
}

function isDue({ pending, notBefore }: DialState, now: number): boolean {
  // A dial is abandoned if the transport reports neither success nor failure.
  return now >= (pending === undefined ? notBefore : notBefore + ABSENT_MS)
}

/** Removes the `/p2p/ID` suffix of a multiaddr. */
export const withoutPeer = (address: string): string => address.replace(/\/p2p\/.*$/, '')
