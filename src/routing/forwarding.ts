import type { Random } from '../platform/random.ts'
import type { NodeId } from '../protocol/ids.ts'

/** With no answer to a dial after so long, requests for that node take another way meanwhile. */
const DIRECT_WAIT_MS = 250
/** A node that is served through others is dialled again after this, and then ever more slowly. */
const REDIAL_MS_MIN = 1_000
const REDIAL_MS_MAX = 10_000
/** No linked node has a link to it: for so long nobody is asked for one. */
const PAUSE_MS = 200

/** A node without a link to this client. */
interface UnlinkedNode {
  /** When the first dial since the last link began. */
  readonly since: number
  /** A dial has failed. */
  hasDialFailed: boolean
  redialAt: number
  redialMs: number
  /** Which of the relays is used. */
  relayIndex: number
  /** So many in a row had no link to it. */
  misses: number
  /** It was answered through a relay since the last miss. */
  isRelayed: boolean
  /** No relay is used before. */
  pausedUntil: number
}

/**
 * Which linked node sends on requests for a node that this client cannot reach: behind a firewall,
 * a tunnel or a container's published port only some nodes can be dialled.
 */
export class Relays {
  readonly #random: Random
  /** Linked nodes that send requests on. */
  #linked: readonly NodeId[] = []
  readonly #unlinked = new Map<NodeId, UnlinkedNode>()

  constructor(random: Random) {
    this.#random = random
  }

  onLinkUp(node: NodeId, canRelay: boolean): void {
    this.#unlinked.delete(node)
    if (canRelay) this.#linked = [...this.#linked.filter((other) => other !== node), node]
  }

  onLinkDown(node: NodeId): void {
    this.#linked = this.#linked.filter((other) => other !== node)
  }

  /** `node` is being dialled. */
  onDial(node: NodeId, now: number): void {
    const state = this.#unlinked.get(node)
    if (state === undefined) {
      const times = { since: now, redialAt: 0, redialMs: REDIAL_MS_MIN, pausedUntil: 0 }
      const relayIndex = this.#random.below(0x1_0000)
      this.#unlinked.set(node, {
        ...times,
        hasDialFailed: false,
        relayIndex,
        misses: 0,
        isRelayed: false
      })
      return
    }
    state.redialAt = now + state.redialMs
    state.redialMs = Math.min(REDIAL_MS_MAX, 2 * state.redialMs)
  }

  onDialFailed(node: NodeId): void {
    const state = this.#unlinked.get(node)
    if (state !== undefined) state.hasDialFailed = true
  }

  /** Whether a direct way to `node` is looked for again: not at each request that is relayed. */
  isRedialDue(node: NodeId, now: number): boolean {
    return now >= (this.#unlinked.get(node)?.redialAt ?? 0)
  }

  /** The linked node that sends requests on to `node`; undefined: none does, at least for now. */
  relayFor(node: NodeId, now: number): NodeId | undefined {
    const state = this.#unlinked.get(node)
    if (state === undefined || this.#linked.length === 0 || now < state.pausedUntil)
      return undefined
    if (!state.hasDialFailed && now < state.since + DIRECT_WAIT_MS) return undefined
    return this.#linked[state.relayIndex % this.#linked.length]
  }

  /** When `node` may be reached through others, if no dial ends before; undefined: not by time. */
  availableAt(node: NodeId, now: number): number | undefined {
    const state = this.#unlinked.get(node)
    if (state === undefined || this.#linked.length === 0) return undefined
    const at = Math.max(state.pausedUntil, state.hasDialFailed ? 0 : state.since + DIRECT_WAIT_MS)
    return at > now ? at : undefined
  }

  /** A relay had a link to `node`, which may be back: a direct way is looked for at once. */
  onReply(node: NodeId, now: number): void {
    const state = this.#unlinked.get(node)
    if (state === undefined || state.isRelayed) return
    state.isRelayed = true
    state.misses = 0
    state.redialAt = now
    state.redialMs = REDIAL_MS_MIN
  }

  /** The relay has no link to `node` either: the next one may. */
  onMiss(node: NodeId, now: number): void {
    const state = this.#unlinked.get(node)
    if (state === undefined) return
    state.isRelayed = false
    state.relayIndex++
    if (++state.misses < this.#linked.length) return
    state.misses = 0
    state.pausedUntil = now + PAUSE_MS
  }
}
