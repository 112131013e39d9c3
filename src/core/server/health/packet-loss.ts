import type { Clock } from '../../../base/platform/clock.ts'
import type { LossReport } from '../../../base/protocol/health/report.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { PeerLinks } from '../cluster/peer-links.ts'
import type { Part } from '../part.ts'
import type { FailureDetector } from './failure-detector.ts'
import type { LinkMonitor } from './link-monitor.ts'
import { Probation } from './probation.ts'

/** TCP sends a lost packet again after 200 ms at the earliest, unless others follow it. */
const STALL_MS = 150
/** A link loses packets if this many of the round trips in WINDOW_MS have stalled. */
const STALLS_MIN = 3
/** Nodes measure one round trip a second. */
const WINDOW_MS = 20_000

interface PacketLossDeps {
  readonly deps: { readonly clock: Clock; readonly transport: { readonly self: NodeId } }
  readonly detector: Pick<FailureDetector, 'reportOf' | 'silenceMs'>
  readonly links: Pick<LinkMonitor, 'roundTripMs'>
  readonly peerLinks: Pick<PeerLinks, 'links'>
}

/**
 * Finds out whether this node's network loses packets. TCP hides the loss, but not the time that it
 * takes to send a packet again: the link stalls. A reply is also late if either process is busy, or
 * if other data is ahead of it. The busy node and the receiver of that data can tell, so a link
 * counts only if both ends report it. Each node decides only about itself, so that all agree on who
 * may lead.
 */
export class PacketLoss implements Part {
  readonly #node: PacketLossDeps
  readonly #probation = new Probation()
  /** When the latest stalls of each link ended. They outlast the link, which loss may break. */
  readonly #stalls = new Map<NodeId, readonly number[]>()
  /** When each link was last seen to be silent. */
  readonly #silentAt = new Map<NodeId, number>()
  /** The peers whose latest reply was late. */
  readonly #lastWasLate = new Set<NodeId>()
  #tickedAt = 0
  #busyAt = 0

  constructor(node: PacketLossDeps) {
    this.#node = node
  }

  /** Undefined while there is nothing to report. */
  get report(): LossReport | undefined {
    // Links are reported one stall early. If all links begin to lose packets, the node that first
    // has enough stalls would otherwise take the links between its peers for good ones.
    const stalling = [...this.#stalls].flatMap(([peer, { length }]) =>
      length >= STALLS_MIN - 1 ? peer : []
    )
    const losesPackets = this.#probation.isActive
    return losesPackets || stalling.length > 0 ? { stalling, losesPackets } : undefined
  }

  /** Whether `node` has found that it loses packets. */
  affects(node: NodeId): boolean {
    if (node === this.#node.deps.transport.self) return this.#probation.isActive
    return this.#node.detector.reportOf(node)?.loss?.losesPackets === true
  }

  /** Call it with the reply to each clock query, before LinkMonitor has it. */
  onReply(peer: NodeId, queriedAt: number): void {
    const now = this.#node.deps.clock.monotonic()
    const ends = this.#stalls.get(peer) ?? []
    const usualMs = this.#node.links.roundTripMs(peer) ?? Number.POSITIVE_INFINITY
    const isLate = now - queriedAt >= 2 * usualMs + STALL_MS
    const wasSilent = (this.#silentAt.get(peer) ?? 0) > queriedAt
    const wasBusy = this.#busyAt > queriedAt || now - this.#tickedAt >= STALL_MS
    // Late replies in a row count once: they come from one long stall, or from a longer route.
    const isNew = !this.#lastWasLate.delete(peer)
    if (isLate) this.#lastWasLate.add(peer)
    if (isLate && wasSilent && !wasBusy && isNew)
      this.#stalls.set(peer, [...ends, now].slice(-STALLS_MIN))
  }

  tick(now: number, lagMs: number): void {
    this.#tickedAt = now
    if (lagMs >= STALL_MS / 3) this.#busyAt = now
    for (const { peer } of this.#node.peerLinks.links())
      if (this.#node.detector.silenceMs(peer) >= STALL_MS / 2) this.#silentAt.set(peer, now)
    for (const [peer, ends] of this.#stalls) {
      if ((ends[0] ?? 0) > now - WINDOW_MS) continue
      if (ends.length > 1) this.#stalls.set(peer, ends.slice(1))
      else this.#stalls.delete(peer)
    }
    this.#probation.update(this.#stalls.size > 1 && this.#isCause(), now)
  }

  onNodeDown(peer: NodeId): void {
    this.#silentAt.delete(peer)
    this.#lastWasLate.delete(peer)
  }

  /** Whether most of its links stall, to peers that have good links otherwise. */
  #isCause(): boolean {
    const { deps, detector, peerLinks } = this.#node
    const peers = Array.from(peerLinks.links(), ({ peer }) => peer)
    const witnesses = peers.filter((peer) => {
      const { stalling = [] } = detector.reportOf(peer)?.loss ?? {}
      const agrees = isLossy(this.#stalls.get(peer)) && stalling.includes(deps.transport.self)
      return agrees && 2 * stalling.length <= peers.length
    })
    return 2 * witnesses.length > peers.length
  }
}

const isLossy = (ends: readonly number[] = []): boolean => ends.length >= STALLS_MIN
