import { probe } from '../../base/platform/code-probe.ts'
import { runsBesideChunks } from '../state/chunked-write.ts'
import { leaderCommand } from './commands.ts'
import type { HeldRequest } from './held-requests.ts'
import type { ReplicaView } from './replica-view.ts'
import type { Write } from './write.ts'

/**
 * Drives a chunked write at the leader, and holds the partition's requests until it is complete.
 * One chunk is in flight at a time, so the log's other commands wait for one at most.
 */
export class ChunkWaits {
  readonly #replica: ReplicaView
  #isProposed = false

  constructor(replica: ReplicaView) {
    this.#replica = replica
  }

  /** Returns true if the write is held. */
  defers(write: Write): boolean {
    return !runsBesideChunks(write.command.operation) && this.holds(write)
  }

  /** Returns true if the request is held or, on a replica that does not lead, has been rejected. */
  holds(request: HeldRequest): boolean {
    const replica = this.#replica
    if (replica.state.chunks.pending === undefined) return false
    probe('replication: a request waits for the chunks of a large write')
    if (replica.isLeader) {
      replica.held.hold('chunks', '', undefined, request)
      request.responder.park?.()
    } else request.responder.respond(replica.notLeader())
    return true
  }

  /** Call at each tick, and after entries are applied. */
  advance(): void {
    const replica = this.#replica
    if (replica.state.chunks.pending === undefined) replica.held.release('chunks')
    else if (replica.mayServe && !this.#isProposed) {
      this.#isProposed = true
      const respond = (): void => {
        this.#isProposed = false
      }
      replica.mutate(leaderCommand({ type: 'apply-chunk' }), { respond, isExpired: () => false })
    }
  }
}
