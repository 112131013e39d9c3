import type { NodeId } from '../../../base/protocol/ids.ts'
import type { FailureDetector } from '../health/failure-detector.ts'
import type { MapManager } from './map-manager.ts'

/** Without progress for this long, a missing link counts as broken. It allows for a redial. */
const LINK_WAIT_MS = 500
/** Longer than LINK_WAIT_MS, for which the other members may hold back their reports. */
const REPORT_WAIT_MS = 1_000

interface Node {
  readonly detector: FailureDetector
  readonly maps: Pick<MapManager, 'initialPeers'>
}

/**
 * Follows the members of a new cluster while they link with each other. Until they have, a health
 * report would list most nodes, and a boot reply always does. Sent between all pairs, either would
 * take n³ bytes, so both wait. Nothing waits in a node that has restarted or has joined later.
 */
export class InitialLinks {
  readonly #node: Node
  #phase: 'linking' | 'reporting' | 'settled' = 'linking'
  /** The highest number of links plus reports so far. It is bounded, and so is the wait. */
  #progress = { count: -1, at: 0 }

  constructor(node: Node) {
    this.#node = node
  }

  get #peers(): ReadonlySet<NodeId> {
    return this.#node.maps.initialPeers
  }

  /** Whether this node still expects links, and holds back its health reports. */
  get isLinking(): boolean {
    return this.#phase === 'linking' && this.#peers.size > 0
  }

  /** Whether `node` is an initial member, and not all of those have reported their links yet. */
  isSettling(node: NodeId): boolean {
    return this.#phase !== 'settled' && this.#peers.has(node)
  }

  /**
   * Whether two initial members both report a link to each other. A report lists only the missing
   * links to the nodes in its sender's map, so it proves nothing about later members.
   */
  areLinked(a: NodeId, b: NodeId): boolean {
    const reports = (from: NodeId, to: NodeId): boolean =>
      this.#peers.has(to) &&
      this.#node.detector.directReportOf(from)?.unlinked.includes(to) === false
    return reports(a, b) && reports(b, a)
  }

  /** A node that checks a boot awaits only the members from which it has a report. */
  onBootQuery(): void {
    if (this.isLinking) this.#phase = 'reporting'
  }

  tick(now: number): void {
    if (this.#phase === 'settled' || this.#peers.size === 0) return
    const peers = [...this.#peers]
    const links = peers.filter((peer) => this.#node.detector.isAcceptedBy(peer)).length
    const reports = peers.filter((peer) => this.#node.detector.directReportOf(peer)).length
    if (links + reports > this.#progress.count) this.#progress = { count: links + reports, at: now }
    const waitedMs = now - this.#progress.at
    if (reports === peers.length || waitedMs >= REPORT_WAIT_MS) this.#phase = 'settled'
    else if (links === peers.length || waitedMs >= LINK_WAIT_MS) this.#phase = 'reporting'
  }
}
