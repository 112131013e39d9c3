import type { Link, PeerId } from './transport.ts'

/** What went over the links with one peer, all lives of them together. */
export interface Traffic {
  framesIn: number
  framesOut: number
  bytesIn: number
  bytesOut: number
  /** Not taken, because too much waited already. */
  framesDropped: number
}

/** One peer as of now. */
export interface PeerTraffic extends Readonly<Traffic> {
  /** Empty: all clients together, and whoever came after the first thousand of nodes. */
  readonly peer: PeerId
  /** Links that stand. */
  readonly links: number
  /** Sent and not yet taken by the network. */
  readonly queuedBytes: number
}

/** Anybody can dial us under ever new names. */
const PEERS_MAX = 1_000
const OTHERS = ''

/** The traffic with each node, and with all clients. It outlives links. */
export class TrafficStats {
  readonly #byPeer = new Map<PeerId, Traffic>()

  countersFor(peer: PeerId, role: Link['role']): Traffic {
    const name = this.#nameOf(peer, role)
    let traffic = this.#byPeer.get(name)
    if (traffic === undefined) {
      traffic = { framesIn: 0, framesOut: 0, bytesIn: 0, bytesOut: 0, framesDropped: 0 }
      this.#byPeer.set(name, traffic)
    }
    return traffic
  }

  /** `standing`: the links of now. */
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
