import type { Clock } from '../../../base/platform/clock.ts'
import type { LossReport } from '../../../base/protocol/health/report.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { STATUS_MS } from '../../../base/protocol/timing.ts'
import type { Part } from '../../runtime/part.ts'
import type { FailureDetector } from './failure-detector.ts'
import type { LinkMonitor } from './link-monitor.ts'
import { Probation } from './probation.ts'
import type { PeerLinks } from './seed-and-member-links.ts'

/** TCP sends a lost packet again after 200 ms at the earliest, unless others follow it. */
const STALL_MS = 150
/** A link loses packets if it has stalled this many times in WINDOW_MS. */
const STALLS_MIN = 3
/** A link is reported from this many late replies on, so that chance rarely hides a bad one. */
const REPORTED_DELAYS_MIN = 2
/** Nodes measure one round trip a second. */
const WINDOW_MS = 20 * STATUS_MS

/** A late reply. */
interface Delay {
  readonly at: number
  /** False if the reply before was late too, because of the same stall or of a longer route. */
  readonly isNewStall: boolean
}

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
  /** The delays of each link in WINDOW_MS. They outlast the link, which loss may break. */
  readonly #delays = new Map<NodeId, readonly Delay[]>()
  /** When each link was last seen to be silent. */
  readonly #silentAt = new Map<NodeId, number>()
  /** The peers whose latest reply was late. */
  readonly #lastWasLate = new Set<NodeId>()
  /** When no link had a recent delay for the last time. */
  #calmAt = 0
  #tickedAt = 0
  #busyAt = 0

  constructor(node: PacketLossDeps) {
    this.#node = node
  }

  /** Undefined while there is nothing to report. */
  get report(): LossReport | undefined {
    const stalling = [...this.#delays].flatMap(([peer, { length }]) =>
      length >= REPORTED_DELAYS_MIN ? peer : []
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
    const usualMs = this.#node.links.roundTripMs(peer) ?? Number.POSITIVE_INFINITY
    const isLate = now - queriedAt >= 2 * usualMs + STALL_MS
    const wasSilent = (this.#silentAt.get(peer) ?? 0) > queriedAt
    const wasBusy = this.#busyAt > queriedAt || now - this.#tickedAt >= STALL_MS
    const isNewStall = !this.#lastWasLate.delete(peer)
    if (isLate) this.#lastWasLate.add(peer)
    if (isLate && wasSilent && !wasBusy)
      this.#delays.set(peer, [...(this.#delays.get(peer) ?? []), { at: now, isNewStall }])
  }

  tick(now: number, lagMs: number): void {
    this.#tickedAt = now
    if (lagMs >= STALL_MS / 3) this.#busyAt = now
    for (const { peer } of this.#node.peerLinks.links())
      if (this.#node.detector.silenceMs(peer) >= STALL_MS / 2) this.#silentAt.set(peer, now)
    for (const [peer, delays] of this.#delays) {
      const recent = delays.filter(({ at }) => at > now - WINDOW_MS)
      if (recent.length > 0) this.#delays.set(peer, recent)
      else this.#delays.delete(peer)
    }
    if (this.#delays.size === 0) this.#calmAt = now
    // If all links begin to lose packets, those between the peers may take a window to show it.
    const canTell = this.#delays.size > 1 && now - this.#calmAt >= WINDOW_MS
    this.#probation.update(canTell && this.#isCause(), now)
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
      const agrees = isLossy(this.#delays.get(peer)) && stalling.includes(deps.transport.self)
      return agrees && 2 * stalling.length <= peers.length
    })
    return 2 * witnesses.length > peers.length
  }
}

const isLossy = (delays: readonly Delay[] = []): boolean =>
  delays.filter(({ isNewStall }) => isNewStall).length >= STALLS_MIN
