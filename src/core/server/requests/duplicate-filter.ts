import type { PeerId } from '../../../base/transport/transport.ts'

/** The number of recent request ids that are remembered per link. */
const WINDOW = 1_024

/**
 * Drops duplicate requests on a link. Otherwise a duplicate could run after the original was
 * reported as rejected. libp2p never duplicates frames, but safety does not depend on that.
 */
export class DuplicateFilter {
  readonly #seen = new Map<PeerId, Float64Array>()

  open(peer: PeerId): void {
    this.#seen.set(peer, new Float64Array(WINDOW).fill(-1))
  }

  close(peer: PeerId): void {
    this.#seen.delete(peer)
  }

  /** Returns false if `id` is a duplicate or too old to check. */
  admit(peer: PeerId, id: number): boolean {
    const seen = this.#seen.get(peer)
    const at = id % WINDOW
    if (seen === undefined || (seen[at] ?? id) >= id) return false
    seen[at] = id
    return true
  }
}
