import { probe } from '../platform/code-probe.ts'
import type { Random } from '../platform/random.ts'
import type { NodeId } from '../protocol/ids.ts'
import { Relays } from './forwarding.ts'
import { backOff } from './retry.ts'
import type { ClientInput } from './types.ts'

/** A dial without an answer for so long is taken for failed: longer than any transport tries. */
const DIAL_TIMEOUT_MS = 10_000
const SEED_DIALS_MAX = 3
/** A seed that is silent for longer does not keep others from being dialled. */
const SEED_WAIT_MS = 500
/** A link that goes down sooner did not last. */
const FLAP_MS = 1_000

interface Dial {
  /** Undefined: a seed, whose name we learn from the link. */
  readonly node: NodeId | undefined
  failures: number
  /** While it is being dialled: when to stop believing in it. Else: not again before. */
  until: number
  dialling: boolean
  /** Why the last one came to nothing, for messages. */
  reason: string
  failure: DialInput['failure']
}

type DialInput = ClientInput & { readonly type: 'dial-failed' }

/** What a node answers to a client that it will never serve. */
export type Rejection = 'wrong-key' | 'wrong-cluster'

/** Addresses named in a message. */
const LISTED_ADDRESSES_MAX = 3

interface LinkHistory {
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
export type Reachability = 'linked' | 'relayed' | 'dialling' | 'lost'

/** Which nodes have a link, and who is being called to get one. */
export class Connections {
  readonly #links = new Set<NodeId>()
  /** Of the last link to each node. */
  readonly #histories = new Map<NodeId, LinkHistory>()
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
    return this.#links.has(node) ? node : (this.relays.relayFor(node, now) ?? node)
  }

  /** Those of `nodes` with a link; without any, those that are reached through another node. */
  reachable(nodes: readonly NodeId[], now: number): readonly NodeId[] {
    const linked = nodes.filter((node) => this.#links.has(node))
    if (linked.length > 0 || this.#dial === undefined) return linked
    return nodes.filter((node) => this.relays.relayFor(node, now) !== undefined)
  }

  /** `relays`: it sends on requests for nodes that are out of reach. */
  onLinkUp(node: NodeId, canRelay: boolean, now: number): void {
    this.#links.add(node)
    this.#isRejected = false
    this.relays.onLinkUp(node, canRelay)
    this.#histories.set(node, { upAt: now, flaps: this.#histories.get(node)?.flaps ?? 0, until: 0 })
    for (const [address, dial] of this.#dials) {
      if (dial.node === node) this.#dials.delete(address)
    }
  }

  /** A link that did not last is dialled again ever more slowly; one that did, at once. */
  onLinkDown(node: NodeId, now: number): void {
    this.#links.delete(node)
    this.#linkedAt = now
    this.relays.onLinkDown(node)
    const history = this.#histories.get(node)
    if (history !== undefined) {
      history.flaps = now - history.upAt < FLAP_MS ? history.flaps + 1 : 0
      history.until = history.flaps < 2 ? now : now + backOff(history.flaps, this.#random)
    }
    // What was dialled while the link stood was passed over by the transport, and no news of it
    // will come; a seed may be this node under another name.
    for (const dial of this.#dials.values()) {
      if (!dial.dialling || (dial.node !== node && dial.node !== undefined)) continue
      this.#fail(dial, now, 'link lost')
    }
  }

  /** For messages: whom it tried to reach, and what came of it. */
  get dialErrors(): string {
    const dials = [...this.#dials].slice(0, LISTED_ADDRESSES_MAX)
    return dials
      .map(
        ([address, { dialling, reason }]) => `; ${address}: ${dialling ? 'no answer yet' : reason}`
      )
      .join('')
  }

  /** Addresses of nodes without a link, with what came of the last dial; not of nodes in `down`. */
  unreachableAddresses(downNodes: readonly NodeId[]): readonly string[] {
    const addresses: string[] = []
    if (this.#links.size === 0) return addresses
    for (const [address, { node, failures, reason }] of this.#dials) {
      const isUnreachable = node !== undefined && !this.#links.has(node) && failures > 0
      if (isUnreachable && !downNodes.includes(node))
        addresses.push(`${address}: ${reason === '' ? 'no answer yet' : reason}`)
    }
    return addresses
  }

  onDialFailed({ address, reason = 'failed', failure }: DialInput, now: number): void {
    const dial = this.#dials.get(address)
    if (dial === undefined) return
    this.#fail(dial, now, reason)
    dial.failure = failure
    this.#isRejected ||= failure === 'wrong-key' || failure === 'wrong-cluster'
    // A node that lost its disk, or another cluster: whoever is there says which.
    const [bare = address] = address.split('/p2p/')
    if (failure === 'wrong-peer' && dial.node !== undefined && this.#canDial(bare, now)) {
      this.#start([bare], undefined, now)
    }
  }

  /** Whether every seed was dialled since the last link, and none of them answers. */
  get haveAllSeedsFailed(): boolean {
    if (this.#links.size > 0) return false
    return this.#seeds.every((seed) => this.#dials.get(seed)?.dialling === false)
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
    let isUndecided = false
    for (const { dialling, until, failure } of this.#dials.values()) {
      if (dialling && now < until - DIAL_TIMEOUT_MS + SEED_WAIT_MS) return undefined
      if (!dialling && (failure === 'wrong-key' || failure === 'wrong-cluster'))
        rejection ??= failure
      else if (failure !== 'wrong-peer') isUndecided = true
    }
    return isUndecided && now < this.#linkedAt + graceMs ? undefined : rejection
  }

  /**
   * Makes sure that somebody tries to reach `node`, at one of its addresses at a time. The way
   * through another node is used for as long as there is no direct one.
   */
  connect(node: NodeId, addresses: readonly string[], now: number): Reachability {
    if (this.#links.has(node)) return 'linked'
    const isRelayed = this.relays.relayFor(node, now) !== undefined
    if (isRelayed && !this.relays.isRedialDue(node, now)) return 'relayed'
    const direct = this.#connectDirectly(node, addresses, now)
    return isRelayed ? 'relayed' : direct
  }

  #connectDirectly(node: NodeId, addresses: readonly string[], now: number): Reachability {
    if (this.#dial === undefined || now < (this.#histories.get(node)?.until ?? 0)) return 'lost'
    const fullAddresses = addresses.map((address) =>
      address.includes('/p2p/') ? address : `${address}/p2p/${node}`
    )
    if (fullAddresses.some((address) => this.#isDialling(address, now))) return 'dialling'
    const free = fullAddresses.filter((address) => this.#canDial(address, now))
    if (this.#start(free.slice(0, 1), node, now)) return 'dialling'
    // With nobody linked the addresses of the map may all be old ones.
    if (this.#links.size === 0) {
      probe('client: goes back to its seeds')
      this.dialSeeds(now)
    }
    return 'lost'
  }

  /** Calls the next seeds, beginning anywhere: not all clients should lean on the first one. */
  dialSeeds(now: number): void {
    const free = this.#seeds.filter((seed) => this.#canDial(seed, now))
    const dialling = this.#seeds.filter((seed) => {
      return (
        this.#isDialling(seed, now) &&
        now < (this.#dials.get(seed)?.until ?? 0) - DIAL_TIMEOUT_MS + SEED_WAIT_MS
      )
    }).length
    if (free.length === 0 || dialling >= SEED_DIALS_MAX) return
    const first = this.#random.below(free.length)
    const rotated = [...free.slice(first), ...free.slice(0, first)]
    this.#start(rotated.slice(0, SEED_DIALS_MAX - dialling), undefined, now)
  }

  #start(addresses: readonly string[], node: NodeId | undefined, now: number): boolean {
    for (const address of addresses) {
      const failures = this.#dials.get(address)?.failures ?? 0
      const until = now + DIAL_TIMEOUT_MS
      this.#dials.set(address, {
        node,
        failures,
        until,
        dialling: true,
        reason: '',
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
