import type { NodeId } from '../../../base/protocol/ids.ts'
import { REDIAL_MS, SETTLE_MS, TICK_MS } from '../../../base/protocol/timing.ts'
import type { FailureDetector } from '../links/failure-detector.ts'
import type { MapManager } from './map-manager.ts'
import type { Membership } from './membership.ts'

/** Without progress for this long, a missing link counts as broken. It allows for a redial. */
const LINK_WAIT_MS = REDIAL_MS + TICK_MS
/** Longer than LINK_WAIT_MS, for which the other members may hold back their reports. */
const REPORT_WAIT_MS = 2 * LINK_WAIT_MS
/** With fewer peers, the bytes that a restart would save are not worth any wait. */
const RESTART_PEERS_MIN = 9

interface Node {
  readonly detector: FailureDetector
  readonly maps: Pick<MapManager, 'initialPeers'>
  readonly membership: Pick<Membership, 'others'>
}

/**
 * Follows the members of a new or restarted cluster while they link with each other. Until they
 * have, a health report or a boot reply would list most nodes. Sent between all pairs, either would
 * take n³ bytes, so both wait. Nothing waits in a node that joins later.
 */
export class InitialLinks {
  readonly #node: Node
  /** Empty unless this node has restarted in a large cluster. */
  readonly #restartPeers: ReadonlySet<NodeId>
  #startedAt: number | undefined
  #phase: 'linking' | 'reporting' | 'settled' = 'linking'
  /** The highest number of links plus reports so far. It is bounded, and so is the wait. */
  #progress = { count: -1, at: 0 }
  /** The same for links alone, so that nodes do not hold back their reports for each other's. */
  #linkProgress = this.#progress

  constructor(node: Node) {
    this.#node = node
    const { others = [] } = node.membership
    const waits = others.length >= RESTART_PEERS_MIN
    this.#restartPeers = new Set(waits ? others : [])
  }

  get #peers(): ReadonlySet<NodeId> {
    return this.#restartPeers.size > 0 ? this.#restartPeers : this.#node.maps.initialPeers
  }

  /** Whether this node still expects links, and holds back its health reports. */
  get isLinking(): boolean {
    return this.#phase === 'linking' && this.#peers.size > 0
  }

  /** Whether `node` is an initial member, and not all of those have reported their links yet. */
  isSettling(node: NodeId): boolean {
    return this.#phase !== 'settled' && this.#node.maps.initialPeers.has(node)
  }

  /** Whether this node has restarted, and waits for the other members to report their links. */
  get isRestarting(): boolean {
    return this.#phase !== 'settled' && this.#restartPeers.size > 0
  }

  /**
   * Whether two initial members both report a link to each other. A report lists only the missing
   * links to the nodes in its sender's map, so it proves nothing about later members.
   */
  areLinked(a: NodeId, b: NodeId): boolean {
    const reports = (from: NodeId, to: NodeId): boolean =>
      this.#node.maps.initialPeers.has(to) &&
      this.#node.detector.directReportOf(from)?.unlinked.includes(to) === false
    return reports(a, b) && reports(b, a)
  }

  tick(now: number): void {
    if (this.#phase === 'settled' || this.#peers.size === 0) return
    const peers = [...this.#peers]
    const links = peers.filter((peer) => this.#node.detector.isAcceptedBy(peer)).length
    const reports = peers.filter((peer) => this.#node.detector.directReportOf(peer)).length
    if (links + reports > this.#progress.count) this.#progress = { count: links + reports, at: now }
    if (links > this.#linkProgress.count) this.#linkProgress = { count: links, at: now }
    const waitedMs = now - this.#progress.at
    this.#startedAt ??= now
    if (links === peers.length || now - this.#linkProgress.at >= LINK_WAIT_MS)
      this.#phase = 'reporting'
    // After a restart, the members that still have no link are probably down.
    const expected = this.isRestarting && !this.isLinking ? links : peers.length
    // Nodes that start one after another must not keep the first ones from serving.
    const isOverdue = this.isRestarting && now - this.#startedAt >= SETTLE_MS
    if (reports >= expected || isOverdue || waitedMs >= REPORT_WAIT_MS) this.#phase = 'settled'
  }
}
