import { probe } from '../../../base/platform/code-probe.ts'
import {
  encodeDelayNotice,
  isDelayNotice,
  type Route
} from '../../../base/protocol/health/frames.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { HEARTBEAT_MS } from '../../../base/protocol/timing.ts'
import { BACKLOG_BYTES_MIN, quickerChannel } from '../../../base/transport/transport.ts'
import type { NodeDeps } from '../../runtime/ports.ts'
import type { FailureDetector } from './failure-detector.ts'
import type { LinkMonitor } from './link-monitor.ts'

export interface RelayProgressDeps {
  readonly deps: Pick<NodeDeps, 'transport' | 'clock'>
  readonly detector: FailureDetector
  readonly links: LinkMonitor
}

/** For each linked peer, a time for each node at the other end of a route. */
type RouteTimes = Map<NodeId, Map<NodeId, number>>

/**
 * Distinguishes a relayed node that has failed from one whose frames wait behind other data. The
 * receiver sees such data only on the second link. For the first link and for its own send queue,
 * the relay sends notices. Fragments would not be enough, because that data may be for other nodes.
 */
export class RelayProgress {
  readonly #node: RelayProgressDeps
  /** In a relay: by sender and receiver, when the next notice may be sent. */
  readonly #noticeAt: RouteTimes = new Map()
  /** In a receiver: by relay and sender, when the last envelope or notice arrived. */
  readonly #arrivedAt: RouteTimes = new Map()

  constructor(node: RelayProgressDeps) {
    this.#node = node
  }

  /** Call it for each envelope for another linked node, even if it is dropped. */
  onPassing({ from, to }: Route): void {
    const receivers = timesOf(this.#noticeAt, from)
    if (!receivers.has(to)) receivers.set(to, Number.NEGATIVE_INFINITY)
    if (this.#node.deps.transport.queuedBytes(to, 'main') >= BACKLOG_BYTES_MIN)
      this.#notify(from, to, receivers)
  }

  /** Call it for each envelope for this node. */
  onArrived(relay: NodeId, route: Route): void {
    const { deps, detector } = this.#node
    if (!detector.isRelayed(route.from)) return
    timesOf(this.#arrivedAt, relay).set(route.from, deps.clock.monotonic())
    if (isDelayNotice(route)) this.#markDelayed(route.from)
  }

  /** Call it for each part of a large frame, after LinkMonitor has seen it. */
  onReceiving(peer: NodeId): void {
    const { deps, links } = this.#node
    const receivers = this.#noticeAt.get(peer)
    if (receivers !== undefined)
      for (const to of receivers.keys()) this.#notify(peer, to, receivers)
    const senders = this.#arrivedAt.get(peer)
    if (senders === undefined) return
    for (const [from, arrivedAt] of senders) {
      if (links.mayDelay(peer, deps.clock.monotonic() - arrivedAt)) this.#markDelayed(from)
      else senders.delete(from)
    }
  }

  onNodeDown(peer: NodeId): void {
    this.#noticeAt.delete(peer)
    this.#arrivedAt.delete(peer)
  }

  #notify(from: NodeId, to: NodeId, receivers: Map<NodeId, number>): void {
    const { clock, transport } = this.#node.deps
    const now = clock.monotonic()
    if (now < (receivers.get(to) ?? now)) return
    const needsRelay = this.#node.detector.directReportOf(from)?.unlinked.includes(to) === true
    if (
      needsRelay &&
      transport.send(to, encodeDelayNotice(from, to), quickerChannel(transport, to))
    )
      receivers.set(to, now + HEARTBEAT_MS)
    else receivers.delete(to)
  }

  #markDelayed(node: NodeId): void {
    const { detector, links } = this.#node
    if (!detector.isRelayed(node)) return
    probe('mesh: relayed frames may be waiting behind other data')
    detector.onRelayedDelay(node)
    links.onReceiving(node)
  }
}

function timesOf(routes: RouteTimes, peer: NodeId): Map<NodeId, number> {
  return routes.getOrInsertComputed(peer, () => new Map<NodeId, number>())
}
