import type { Random } from '../platform/random.ts'
import type { NodeId } from '../protocol/ids.ts'

/** With no answer to a dial after so long, requests for that node take another way meanwhile. */
const DIRECT_MS = 250
/** A node that is served through others is dialled again after this, and then ever more slowly. */
const REDIAL_MS_MIN = 1_000
const REDIAL_MS_MAX = 10_000
/** No linked node has a link to it: for so long nobody is asked for one. */
const UNKNOWN_MS = 200

/** A node without a link to this client. */
interface Away {
  /** When the first dial since the last link began. */
  readonly since: number
  /** A dial has failed. */
  failed: boolean
  redialAt: number
  redialMs: number
  /** Which of the relays is used. */
  turn: number
  /** So many in a row had no link to it. */
  misses: number
  /** It was answered through a relay since the last miss. */
  served: boolean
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
  readonly #away = new Map<NodeId, Away>()

  constructor(random: Random) {
    this.#random = random
  }

  up(node: NodeId, relays: boolean): void {
    this.#away.delete(node)
    if (relays) this.#linked = [...this.#linked.filter((other) => other !== node), node]
  }

  down(node: NodeId): void {
    this.#linked = this.#linked.filter((other) => other !== node)
  }

  /** `node` is being dialled. */
  dialled(node: NodeId, now: number): void {
    const away = this.#away.get(node)
    if (away === undefined) {
      const times = { since: now, redialAt: 0, redialMs: REDIAL_MS_MIN, pausedUntil: 0 }
      const turn = this.#random.below(0x1_0000)
      this.#away.set(node, { ...times, failed: false, turn, misses: 0, served: false })
      return
    }
    away.redialAt = now + away.redialMs
    away.redialMs = Math.min(REDIAL_MS_MAX, 2 * away.redialMs)
  }

  dialFailed(node: NodeId): void {
    const away = this.#away.get(node)
    if (away !== undefined) away.failed = true
  }

  /** Whether a direct way to `node` is looked for again: not at each request that is relayed. */
  isRedialDue(node: NodeId, now: number): boolean {
    return now >= (this.#away.get(node)?.redialAt ?? 0)
  }

  /** The linked node that sends requests on to `node`; undefined: none does, at least for now. */
  to(node: NodeId, now: number): NodeId | undefined {
    const away = this.#away.get(node)
    if (away === undefined || this.#linked.length === 0 || now < away.pausedUntil) return undefined
    if (!away.failed && now < away.since + DIRECT_MS) return undefined
    return this.#linked[away.turn % this.#linked.length]
  }

  /** When `node` may be reached through others, if no dial ends before; undefined: not by time. */
  from(node: NodeId, now: number): number | undefined {
    const away = this.#away.get(node)
    if (away === undefined || this.#linked.length === 0) return undefined
    const at = Math.max(away.pausedUntil, away.failed ? 0 : away.since + DIRECT_MS)
    return at > now ? at : undefined
  }

  /** A relay had a link to `node`, which may be back: a direct way is looked for at once. */
  answered(node: NodeId, now: number): void {
    const away = this.#away.get(node)
    if (away === undefined || away.served) return
    away.served = true
    away.misses = 0
    away.redialAt = now
    away.redialMs = REDIAL_MS_MIN
  }

  /** The relay has no link to `node` either: the next one may. */
  missed(node: NodeId, now: number): void {
    const away = this.#away.get(node)
    if (away === undefined) return
    away.served = false
    away.turn++
    if (++away.misses < this.#linked.length) return
    away.misses = 0
    away.pausedUntil = now + UNKNOWN_MS
  }
}
