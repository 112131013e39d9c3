import { sometimes } from '../platform/code-probe.ts'
import type { Random } from '../platform/random.ts'
import type { NodeId } from '../protocol/ids.ts'
import { Relays } from './forwarding.ts'
import { backOff } from './retry.ts'
import type { ClientInput } from './types.ts'

/** A dial without an answer for so long is taken for failed: longer than any transport tries. */
const DIAL_MS = 10_000
const SEEDS_AT_ONCE = 3
/** A seed that is silent for longer does not keep others from being dialled. */
const SEED_MS = 500
/** A link that goes down sooner did not last. */
const FLAP_MS = 1_000

interface Dial {
  /** Undefined: a seed, whose name we learn from the link. */
  readonly node: NodeId | undefined
  failures: number
  /** While it is being dialled: when to stop believing in it. Else: not again before. */
  until: number
  busy: boolean
  /** Why the last one came to nothing, for messages. */
  reason: string
  failure: DialInput['failure']
}

type DialInput = ClientInput & { readonly type: 'dial-failed' }

/** What a node answers to a client that it will never serve. */
export type Rejection = 'wrong-key' | 'wrong-cluster'

/** Addresses named in a message. */
const NAMED_MAX = 3

interface Life {
  readonly upAt: number
  /** Links in a row that did not last. */
  flaps: number
  /** Not dialled before. */
  until: number
}

/**
 * How near a node is: `relayed` takes requests through another one, `dialling` will be followed by
 * news, `lost` by none before a while.
 */
export type Reach = 'linked' | 'relayed' | 'dialling' | 'lost'

/** Which nodes have a link, and who is being called to get one. */
export class Peers {
  readonly #links = new Set<NodeId>()
  /** Of the last link to each node. */
  readonly #lives = new Map<NodeId, Life>()
  readonly #dials = new Map<string, Dial>()
  readonly relays: Relays
  /** Some node rejected this client since it had a link. */
  #isRejected = false
  /** When it had a link last, or began to look for one. */
  #linkedAt = Number.POSITIVE_INFINITY
  readonly #seeds: readonly string[]
  readonly #random: Random
  /** Undefined: the links are kept by somebody else. */
  readonly #dial: ((address: string) => void) | undefined

  constructor(
    seeds: readonly string[],
    random: Random,
    dial: ((address: string) => void) | undefined
  ) {
    this.#seeds = seeds
    this.#random = random
    this.relays = new Relays(random)
    this.#dial = dial
  }

  get links(): readonly NodeId[] {
    return [...this.#links]
  }

  isLinked(node: NodeId): boolean {
    return this.#links.has(node)
  }

  /** Whose link carries what is for `node`: its own, or that of the node that sends it on. */
  linkTo(node: NodeId, now: number): NodeId {
    return this.#links.has(node) ? node : (this.relays.to(node, now) ?? node)
  }

  /** Those of `nodes` with a link; without any, those that are reached through another node. */
  reachable(nodes: readonly NodeId[], now: number): readonly NodeId[] {
    const linked = nodes.filter((node) => this.#links.has(node))
    if (linked.length > 0 || this.#dial === undefined) return linked
    return nodes.filter((node) => this.relays.to(node, now) !== undefined)
  }

  /** `relays`: it sends on requests for nodes that are out of reach. */
  up(node: NodeId, relays: boolean, now: number): void {
    this.#links.add(node)
    this.#isRejected = false
    this.relays.up(node, relays)
    this.#lives.set(node, { upAt: now, flaps: this.#lives.get(node)?.flaps ?? 0, until: 0 })
    for (const [address, dial] of this.#dials) {
      if (dial.node === node) this.#dials.delete(address)
    }
  }

  /** A link that did not last is dialled again ever more slowly; one that did, at once. */
  down(node: NodeId, now: number): void {
    this.#links.delete(node)
    this.#linkedAt = now
    this.relays.down(node)
    const life = this.#lives.get(node)
    if (life !== undefined) {
      life.flaps = now - life.upAt < FLAP_MS ? life.flaps + 1 : 0
      life.until = life.flaps < 2 ? now : now + backOff(life.flaps, this.#random)
    }
    // What was dialled while the link stood was passed over by the transport, and no news of it
    // will come; a seed may be this node under another name.
    for (const dial of this.#dials.values()) {
      if (!dial.busy || (dial.node !== node && dial.node !== undefined)) continue
      this.#fail(dial, now, 'link lost')
    }
  }

  /** For messages: whom it tried to reach, and what came of it. */
  get trouble(): string {
    const tried = [...this.#dials].slice(0, NAMED_MAX)
    return tried
      .map(([address, { busy, reason }]) => `; ${address}: ${busy ? 'no answer yet' : reason}`)
      .join('')
  }

  /** Addresses of nodes without a link, with what came of the last dial; not of nodes in `down`. */
  outOfReach(down: readonly NodeId[]): readonly string[] {
    const found: string[] = []
    if (this.#links.size === 0) return found
    for (const [address, { node, failures, reason }] of this.#dials) {
      const isOut = node !== undefined && !this.#links.has(node) && failures > 0
      if (isOut && !down.includes(node))
        found.push(`${address}: ${reason === '' ? 'no answer yet' : reason}`)
    }
    return found
  }

  dialFailed({ address, reason = 'failed', failure }: DialInput, now: number): void {
    const dial = this.#dials.get(address)
    if (dial === undefined) return
    this.#fail(dial, now, reason)
    dial.failure = failure
    this.#isRejected ||= failure === 'wrong-key' || failure === 'wrong-cluster'
    // A node that lost its disk, or another cluster: whoever is there says which.
    const [bare = address] = address.split('/p2p/')
    if (failure === 'wrong-peer' && dial.node !== undefined && this.#isFree(bare, now)) {
      this.#start([bare], undefined, now)
    }
  }

  /** Whether every seed was dialled since the last link, and none of them answers. */
  get isAlone(): boolean {
    if (this.#links.size > 0) return false
    return this.#seeds.every((seed) => this.#dials.get(seed)?.busy === false)
  }

  /** Whether `rejection` may have something to say. */
  get isRejected(): boolean {
    return this.#isRejected && this.#links.size === 0
  }

  /**
   * Why no node will serve this client: every address where somebody answers says so. Addresses
   * that are out of reach have `graceMs` since the last link to come back.
   */
  rejection(now: number, graceMs: number): Rejection | undefined {
    if (!this.#isRejected || this.#links.size > 0) return undefined
    if (this.#seeds.some((seed) => !this.#dials.has(seed))) return undefined
    let rejection: Rejection | undefined
    let isOpen = false
    for (const { busy, until, failure } of this.#dials.values()) {
      if (busy && now < until - DIAL_MS + SEED_MS) return undefined
      if (!busy && (failure === 'wrong-key' || failure === 'wrong-cluster')) rejection ??= failure
      else if (failure !== 'wrong-peer') isOpen = true
    }
    return isOpen && now < this.#linkedAt + graceMs ? undefined : rejection
  }

  /**
   * Makes sure that somebody tries to reach `node`, at one of its addresses at a time. The way
   * through another node is used for as long as there is no direct one.
   */
  reach(node: NodeId, addresses: readonly string[], now: number): Reach {
    if (this.#links.has(node)) return 'linked'
    const isRelayed = this.relays.to(node, now) !== undefined
    if (isRelayed && !this.relays.isRedialDue(node, now)) return 'relayed'
    const direct = this.#reachDirectly(node, addresses, now)
    return isRelayed ? 'relayed' : direct
  }

  #reachDirectly(node: NodeId, addresses: readonly string[], now: number): Reach {
    if (this.#dial === undefined || now < (this.#lives.get(node)?.until ?? 0)) return 'lost'
    const named = addresses.map((address) =>
      address.includes('/p2p/') ? address : `${address}/p2p/${node}`
    )
    if (named.some((address) => this.#isBusy(address, now))) return 'dialling'
    const free = named.filter((address) => this.#isFree(address, now))
    if (this.#start(free.slice(0, 1), node, now)) return 'dialling'
    // With nobody linked the addresses of the map may all be old ones.
    if (this.#links.size === 0) {
      sometimes('client: goes back to its seeds')
      this.reachSeeds(now)
    }
    return 'lost'
  }

  /** Calls the next seeds, beginning anywhere: not all clients should lean on the first one. */
  reachSeeds(now: number): void {
    const free = this.#seeds.filter((seed) => this.#isFree(seed, now))
    const busy = this.#seeds.filter((seed) => {
      return (
        this.#isBusy(seed, now) && now < (this.#dials.get(seed)?.until ?? 0) - DIAL_MS + SEED_MS
      )
    }).length
    if (free.length === 0 || busy >= SEEDS_AT_ONCE) return
    const first = this.#random.below(free.length)
    const turned = [...free.slice(first), ...free.slice(0, first)]
    this.#start(turned.slice(0, SEEDS_AT_ONCE - busy), undefined, now)
  }

  #start(addresses: readonly string[], node: NodeId | undefined, now: number): boolean {
    for (const address of addresses) {
      const failures = this.#dials.get(address)?.failures ?? 0
      const until = now + DIAL_MS
      this.#dials.set(address, {
        node,
        failures,
        until,
        busy: true,
        reason: '',
        failure: undefined
      })
      this.#linkedAt = Math.min(this.#linkedAt, now)
      if (node !== undefined) this.relays.dialled(node, now)
      this.#dial?.(address)
    }
    return addresses.length > 0
  }

  #isBusy(address: string, now: number): boolean {
    const dial = this.#dials.get(address)
    if (dial === undefined || !dial.busy) return false
    if (now >= dial.until) this.#fail(dial, now)
    return dial.busy
  }

  #isFree(address: string, now: number): boolean {
    const dial = this.#dials.get(address)
    return dial === undefined || (!dial.busy && now >= dial.until)
  }

  #fail(dial: Dial, now: number, reason = 'no answer'): void {
    dial.busy = false
    dial.reason = reason
    if (dial.node !== undefined) this.relays.dialFailed(dial.node)
    dial.until = now + backOff(dial.failures + 2, this.#random)
    dial.failures++
  }
}
