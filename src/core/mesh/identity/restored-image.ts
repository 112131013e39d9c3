import { type Disk, ORIGIN_FILE } from '../../../base/platform/disk.ts'
import type { ClusterId } from '../../../base/protocol/ids.ts'
import { ABSENT_MS, RECENT_MS } from '../../../base/protocol/timing.ts'
import type { Part } from '../../runtime/part.ts'
import type { NodeDeps } from '../../runtime/ports.ts'
import { BOOTS_FILE } from './boot-journal.ts'
import { changeClusterId, type Identity } from './identity.ts'
import { REFUSED_FILE } from './rollback-detection.ts'

/** Exists from the acceptance of an image until its replicas have caught up with a leader. */
const RESTORED_FILE = 'restored'
/** After this long, a node that has not started counts as lost. */
const WAIT_MS_MAX = 10 * 60_000

/**
 * Lets a stopped node forget what it has seen of its peers, whose images may be older than its own.
 * That is safe only under a new cluster id, which the nodes that were not restored refuse.
 * Returns false if the node has run under that id.
 */
export function acceptRestoredImage(disk: Disk, identity: Identity, clusterId: ClusterId): boolean {
  if (identity.clusterId === clusterId) return disk.size(BOOTS_FILE) < 0
  for (const name of [BOOTS_FILE, REFUSED_FILE, ORIGIN_FILE])
    if (disk.size(name) >= 0) disk.remove(name)
  disk.replace(RESTORED_FILE, new Uint8Array(0))
  changeClusterId(disk, identity, clusterId)
  return true
}

/**
 * The latest image may have committed entries that all others lack. It could never follow a leader
 * without them, so the first elections after a restore need the votes of all voters.
 */
export class RestoreWait implements Part {
  needsAllVotes: boolean
  readonly #deps: Pick<NodeDeps, 'clock' | 'disk' | 'logger'>
  readonly #hasCaughtUp: () => boolean
  readonly #endsAt: number
  #warnAt: number

  constructor(deps: Pick<NodeDeps, 'clock' | 'disk' | 'logger'>, hasCaughtUp: () => boolean) {
    this.#deps = deps
    this.#hasCaughtUp = hasCaughtUp
    this.needsAllVotes = deps.disk.size(RESTORED_FILE) >= 0
    this.#endsAt = deps.clock.monotonic() + WAIT_MS_MAX
    this.#warnAt = deps.clock.monotonic() + ABSENT_MS
  }

  /** Throws DiskFault. */
  tick(now: number): void {
    if (!this.needsAllVotes) return
    const { disk, logger } = this.#deps
    if (now >= this.#endsAt || this.#hasCaughtUp()) {
      this.needsAllVotes = false
      if (disk.size(RESTORED_FILE) >= 0) disk.remove(RESTORED_FILE)
    } else if (now >= this.#warnAt) {
      this.#warnAt = now + RECENT_MS
      const remainingMs = Math.round(this.#endsAt - now)
      logger.log('warn', 'waiting for all restored nodes', { remainingMs })
    }
  }
}
