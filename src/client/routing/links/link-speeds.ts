import type { NodeId } from '../../../base/protocol/ids.ts'

/** A fast link with pending requests and no incoming data for this time is presumed dead. */
export const SILENCE_MS = 3_000
/** How long a link's silence limit stays raised after it could last have been reached. */
const RAISED_MS = 60_000

interface Closure {
  readonly at: number
  /** The silence after which the link was closed. */
  readonly silenceMs: number
}

/**
 * Estimates how slow a client's links are, so that the limits with which it detects a dead node do
 * not end calls that the caller still waits for.
 */
export class LinkSpeeds {
  /** When each dial in progress began, by address. */
  readonly #dialledAt = new Map<string, number>()
  /** How long each link took to set up, which is a few round trips. */
  readonly #handshakeMs = new Map<NodeId, number>()
  readonly #closures = new Map<NodeId, Closure>()

  onDial(address: string, now: number): void {
    if (!this.#dialledAt.has(address)) this.#dialledAt.set(address, now)
  }

  onDialEnded(address: string): void {
    this.#dialledAt.delete(address)
  }

  onLinkUp(node: NodeId, address: string, now: number): void {
    // The site selector makes dials of its own.
    const dialledAt = this.#dialledAt.get(address)
    if (dialledAt !== undefined) this.#handshakeMs.set(node, now - dialledAt)
    this.#dialledAt.delete(address)
  }

  onLinkDown(node: NodeId): void {
    this.#handshakeMs.delete(node)
    // The transport has ignored these dials without a result, because the link was up.
    for (const address of this.#dialledAt.keys())
      if (address.endsWith(`/p2p/${node}`)) this.#dialledAt.delete(address)
  }

  /** An upper bound of the round trip on the fastest link; 0 without a link. */
  get roundTripMs(): number {
    return this.#handshakeMs.size === 0 ? 0 : Math.min(...this.#handshakeMs.values())
  }

  /**
   * How long the link to `node` may be silent. The limit doubles after each closure, as a
   * retransmission timeout does, because the link may merely be too slow for a large frame.
   */
  silenceMsMax(node: NodeId, now: number): number {
    const closure = this.#closures.get(node)
    const raisedMs = 2 * (closure?.silenceMs ?? 0)
    const isRaised = closure !== undefined && now - closure.at < raisedMs + RAISED_MS
    return Math.max(SILENCE_MS, this.#handshakeMs.get(node) ?? 0, isRaised ? raisedMs : 0)
  }

  onSilent(node: NodeId, now: number): void {
    this.#closures.set(node, { at: now, silenceMs: this.silenceMsMax(node, now) })
  }
}
