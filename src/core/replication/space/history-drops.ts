import type { Logger } from '../../../base/platform/logger.ts'
import type { HistoryDrop } from '../../../base/protocol/health/space.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { RECENT_MS } from '../../../base/protocol/timing.ts'

/** The status shows the drops for a node until there has been none for this long. */
const REPORTED_MS = 3_600_000

interface Drops {
  bytes: number
  lastAt: number
  loggedAt: number
}

/** Reports the history that this node has dropped as a leader, because a disk lacked space. */
export class HistoryDrops {
  totalBytes = 0
  readonly #logger: Logger
  readonly #byNode = new Map<NodeId, Drops>()

  constructor(logger: Logger) {
    this.#logger = logger
  }

  get recent(): readonly HistoryDrop[] {
    return Array.from(this.#byNode, ([node, { bytes }]) => ({ node, bytes }))
  }

  tick(now: number): void {
    for (const [node, { lastAt }] of this.#byNode)
      if (now - lastAt > REPORTED_MS) this.#byNode.delete(node)
  }

  /** `logBytesMax` is the limit that the disk of `node` puts on the history of a log. */
  record({ node, bytes }: HistoryDrop, logBytesMax: number, now: number): void {
    const drops = this.#byNode.getOrInsert(node, { bytes: 0, lastAt: now, loggedAt: -Infinity })
    this.totalBytes += bytes
    drops.bytes += bytes
    drops.lastAt = now
    if (now - drops.loggedAt < RECENT_MS) return
    drops.loggedAt = now
    this.#logger.log('warn', 'history dropped for lack of disk space', { node, logBytesMax })
  }
}
