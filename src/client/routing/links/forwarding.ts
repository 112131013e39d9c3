import type { Random } from '../../../base/platform/random.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'

/** Requests use a relay once a dial has been pending for this time. A slower dial continues. */
const DIRECT_WAIT_MS = 250
const REDIAL_MS_MIN = 1_000
const REDIAL_MS_MAX = 10_000
/** Relaying to a node pauses for this time after all relays have failed to reach it. */
const PAUSE_MS = 200

interface UnlinkedNode {
  /** No relay is used until then, unless a dial fails. */
  directUntil: number
  redialAt: number
  redialMs: number
  relayIndex: number
  /** How many relays in a row were tried and had no link to the node. */
  misses: number
  /** A relay has reached the node, and no relay has failed to reach it since. */
  isRelayed: boolean
  pausedUntil: number
}

const usableAt = (state: UnlinkedNode): number => Math.max(state.directUntil, state.pausedUntil)

/**
 * Chooses the linked node that forwards requests to a node that this client cannot dial, for
 * example because of a firewall, a tunnel or an unpublished container port.
 */
export class RelayPicker {
  readonly #random: Random
  readonly #linked: ReadonlySet<NodeId>
  readonly #unlinked = new Map<NodeId, UnlinkedNode>()
  readonly #canDial: boolean

  /** A client that cannot dial the nodes uses a relay without trying to. */
  constructor(random: Random, linked: ReadonlySet<NodeId>, canDial: boolean) {
    this.#linked = linked
    this.#random = random
    this.#canDial = canDial
  }

  onLinkUp(node: NodeId): void {
    this.#unlinked.delete(node)
  }

  onDial(node: NodeId, now: number): void {
    const state = this.#unlinked.get(node)
    if (state === undefined) {
      const directUntil = this.#canDial ? now + DIRECT_WAIT_MS : 0
      const times = { directUntil, redialAt: 0, redialMs: REDIAL_MS_MIN, pausedUntil: 0 }
      const relayIndex = this.#random.below(0x1_0000)
      this.#unlinked.set(node, { ...times, relayIndex, misses: 0, isRelayed: false })
      return
    }
    state.redialAt = now + state.redialMs
    state.redialMs = Math.min(REDIAL_MS_MAX, 2 * state.redialMs)
  }

  onDialFailed(node: NodeId): void {
    const state = this.#unlinked.get(node)
    if (state !== undefined) state.directUntil = 0
  }

  isRedialDue(node: NodeId, now: number): boolean {
    return now >= (this.#unlinked.get(node)?.redialAt ?? 0)
  }

  relayFor(node: NodeId, now: number): NodeId | undefined {
    if (this.#linked.has(node)) return undefined
    if (!this.#canDial && !this.#unlinked.has(node)) this.onDial(node, now)
    const state = this.#unlinked.get(node)
    return state && now >= usableAt(state) ? this.#relayOf(state) : undefined
  }

  #relayOf({ relayIndex }: UnlinkedNode): NodeId | undefined {
    return [...this.#linked][relayIndex % this.#linked.size]
  }

  /**
   * The time at which a relay to `node` becomes usable. Undefined if a relay is usable now, or if
   * there is no relay.
   */
  availableAt(node: NodeId, now: number): number | undefined {
    const state = this.#unlinked.get(node)
    return state && this.#linked.size > 0 && usableAt(state) > now ? usableAt(state) : undefined
  }

  /**
   * Called when a relay has reached `node`. The first time, a direct dial becomes due at once,
   * because the node may just have restarted.
   */
  onReply(node: NodeId, now: number): void {
    const state = this.#unlinked.get(node)
    if (state === undefined || state.isRelayed) return
    state.isRelayed = true
    state.misses = 0
    state.redialAt = now
    state.redialMs = REDIAL_MS_MIN
  }

  /**
   * Called when `relay` has no link to `node`. The next request uses another relay. Returns true if
   * all relays have failed.
   */
  onMiss(node: NodeId, relay: NodeId, now: number): boolean {
    const state = this.#unlinked.get(node)
    // Requests that were sent together fail together. Counting each would skip untried relays.
    if (state === undefined || relay !== this.#relayOf(state)) return false
    state.isRelayed = false
    state.relayIndex++
    if (++state.misses < this.#linked.size) return false
    state.misses = 0
    state.pausedUntil = now + PAUSE_MS
    return true
  }
}
