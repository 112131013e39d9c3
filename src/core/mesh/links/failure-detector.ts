import type { Clock } from '../../../base/platform/clock.ts'
import type { HealthMessage } from '../../../base/protocol/health/frames.ts'
import { type HealthReport, NO_PROBLEMS } from '../../../base/protocol/health/report.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { BYPASS_MS, DETOUR_MS, STATUS_MS, UNREACHABLE_MS } from '../../../base/protocol/timing.ts'

interface LinkedPeer {
  receivedAt: number
  /** When the last envelope of the peer arrived through a relay. */
  relayedAt?: number
  /** Whether the peer has sent a status on this link, which it does not if it refuses the link. */
  isAccepted: boolean
  /** Undefined until the first report of a peer that sends reports. */
  message: HealthMessage | undefined
}

interface RelayedPeer {
  receivedAt: number
  readonly report: HealthReport
}

/**
 * Judges which nodes work. An open link proves little: the peer may be frozen, hear nothing or have
 * a hung disk. A missing link proves little too, because the peer may work for all other nodes.
 * The results are hints; safety does not depend on them.
 */
export class FailureDetector {
  readonly #self: NodeId
  readonly #clock: Clock
  readonly #linked = new Map<NodeId, LinkedPeer>()
  readonly #relayed = new Map<NodeId, RelayedPeer>()

  constructor(self: NodeId, clock: Clock) {
    this.#self = self
    this.#clock = clock
  }

  onLinkUp(peer: NodeId, sendsReports: boolean): void {
    const message = sendsReports ? undefined : { isReceiving: true, report: NO_PROBLEMS }
    this.#linked.set(peer, { receivedAt: this.#clock.monotonic(), isAccepted: false, message })
    this.#relayed.delete(peer)
  }

  onNodeDown(peer: NodeId): void {
    this.#linked.delete(peer)
  }

  /** Call it for each frame, and for each part of a large one. */
  onFrame(peer: NodeId): void {
    const linked = this.#linked.get(peer)
    if (linked !== undefined) linked.receivedAt = this.#clock.monotonic()
  }

  onEnvelope(from: NodeId): void {
    const linked = this.#linked.get(from)
    if (linked !== undefined) linked.relayedAt = this.#clock.monotonic()
  }

  /** After a pause of this process, the peers may have sent frames that it has not read yet. */
  onResumed(): void {
    for (const peer of this.#linked.keys()) this.onFrame(peer)
  }

  onMessage(peer: NodeId, message: HealthMessage): void {
    const linked = this.#linked.get(peer)
    if (linked !== undefined) linked.message = message
  }

  onStatus(peer: NodeId): void {
    const linked = this.#linked.get(peer)
    if (linked !== undefined) linked.isAccepted = true
  }

  onRelayedReport(node: NodeId, report: HealthReport): void {
    this.#relayed.set(node, { receivedAt: this.#clock.monotonic(), report })
  }

  /** Keeps the last report of `node` valid, because the next may be waiting behind other data. */
  onRelayedDelay(node: NodeId): void {
    const relayed = this.#relayed.get(node)
    if (relayed !== undefined) relayed.receivedAt = this.#clock.monotonic()
  }

  /** Whether the reports of `node` arrive through a relay. */
  isRelayed(node: NodeId): boolean {
    return this.#relayed.has(node)
  }

  /** Forgets the nodes whose reports no longer arrive through a relay, and returns them. */
  expireRelayed(): readonly NodeId[] {
    const expired: NodeId[] = []
    for (const [node, { receivedAt }] of this.#relayed) {
      if (this.#clock.monotonic() - receivedAt > UNREACHABLE_MS) expired.push(node)
    }
    for (const node of expired) this.#relayed.delete(node)
    return expired
  }

  /** The time since the last data on the link to `peer`; Infinity without a link. */
  silenceMs(peer: NodeId): number {
    return (
      this.#clock.monotonic() - (this.#linked.get(peer)?.receivedAt ?? Number.NEGATIVE_INFINITY)
    )
  }

  receivesFrom(peer: NodeId): boolean {
    return this.silenceMs(peer) <= UNREACHABLE_MS
  }

  /** Whether the link to `node` works in both directions. True for this node itself. */
  hasLink(node: NodeId): boolean {
    if (node === this.#self) return true
    return this.#linked.get(node)?.message?.isReceiving === true && this.receivesFrom(node)
  }

  /** Whether the link to `peer` works, and `peer` has shown that it accepts this node. */
  isAcceptedBy(peer: NodeId): boolean {
    if (!this.hasLink(peer)) return false
    return this.#linked.get(peer)?.isAccepted !== false || this.directReportOf(peer) !== undefined
  }

  /** Whether `peer` has accepted the link, but holds back its first report while it starts. */
  awaitsReportOf(peer: NodeId): boolean {
    const linked = this.#linked.get(peer)
    return linked?.isAccepted === true && linked.message === undefined && this.receivesFrom(peer)
  }

  /** The latest report that `peer` has sent on a working link, rather than an assumed one. */
  directReportOf(peer: NodeId): HealthReport | undefined {
    const report = this.#linked.get(peer)?.message?.report
    return report !== NO_PROBLEMS && this.hasLink(peer) ? report : undefined
  }

  /** Returns a peer that reports a working link to `node`, if there is one. */
  relayFor(node: NodeId): NodeId | undefined {
    for (const [peer, { message }] of this.#linked) {
      const report = message?.report ?? NO_PROBLEMS
      // A peer that sends no reports does not relay for other nodes either.
      if (peer === node || report === NO_PROBLEMS || report.unlinked.includes(node)) continue
      if (this.hasLink(peer) && !report.isStopping) return peer
    }
    return undefined
  }

  /** The relay for `node`, if its link is missing or silent. */
  detourTo(node: NodeId): NodeId | undefined {
    const isDirect = node === this.#self || this.silenceMs(node) <= DETOUR_MS
    return isDirect ? undefined : this.relayFor(node)
  }

  /** Whether the link to `peer` stays silent although the peer runs, as its envelopes show. */
  isBypassed(peer: NodeId): boolean {
    const { receivedAt = 0, relayedAt = receivedAt } = this.#linked.get(peer) ?? {}
    return relayedAt - receivedAt > STATUS_MS && this.silenceMs(peer) > BYPASS_MS
  }

  /** The latest report of another node; undefined if that node is unreachable. */
  reportOf(node: NodeId): HealthReport | undefined {
    if (this.hasLink(node)) return this.#linked.get(node)?.message?.report
    const report = this.#relayed.get(node)?.report
    return report !== undefined && this.relayFor(node) !== undefined ? report : undefined
  }

  /** Whether `node` is this node, or exchanges frames with it directly or through a relay. */
  isReachable(node: NodeId): boolean {
    return node === this.#self || this.reportOf(node) !== undefined
  }

  /** The nodes that are reachable only through a relay. */
  get relayedNodes(): readonly NodeId[] {
    return [...this.#relayed.keys()].filter((node) => this.isReachable(node))
  }
}
