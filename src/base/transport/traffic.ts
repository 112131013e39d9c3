import type { Link, PeerId } from './transport.ts'

/** Cumulative counters for all past and present links to one peer. */
export interface Traffic {
  framesIn: number
  framesOut: number
  bytesIn: number
  bytesOut: number
  /** Frames rejected because the send queue was full or the stream had ended. */
  framesDropped: number
}

export interface PeerTraffic extends Readonly<Traffic> {
  /**
   * Empty in the summary entry, which covers all clients and any nodes beyond the first PEERS_MAX.
   */
  readonly peer: PeerId
  readonly links: number
  /** Bytes accepted by `send` but not yet written to the connection. */
  readonly queuedBytes: number
}

/** How many nodes get their own counters. Bounded, because a peer can use any number of ids. */
const PEERS_MAX = 1_000
const OTHERS = ''

export class TrafficStats {
  readonly #byPeer = new Map<PeerId, Traffic>()

  countersFor(peer: PeerId, role: Link['role']): Traffic {
    const none = { framesIn: 0, framesOut: 0, bytesIn: 0, bytesOut: 0, framesDropped: 0 }
    return this.#byPeer.getOrInsert(this.#nameOf(peer, role), none)
  }

  snapshot(openLinks: Iterable<OpenLink>): PeerTraffic[] {
    const current = new Map<PeerId, { links: number; queuedBytes: number }>()
    for (const { peer, role, queuedBytes } of openLinks) {
      const name = this.#nameOf(peer, role)
      const before = current.get(name)
      current.set(name, {
        links: (before?.links ?? 0) + 1,
        queuedBytes: (before?.queuedBytes ?? 0) + queuedBytes
      })
    }
    return [...this.#byPeer].map(([peer, traffic]) => {
      const { links, queuedBytes } = current.get(peer) ?? { links: 0, queuedBytes: 0 }
      return { peer, ...traffic, links, queuedBytes }
    })
  }

  #nameOf(peer: PeerId, role: Link['role']): PeerId {
    if (role === 'client') return OTHERS
    return this.#byPeer.has(peer) || this.#byPeer.size < PEERS_MAX ? peer : OTHERS
  }
}

interface OpenLink {
  readonly peer: PeerId
  readonly role: Link['role']
  readonly queuedBytes: number
}
