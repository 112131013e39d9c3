import { probe } from '../../../base/platform/code-probe.ts'
import { runsBesideChunks } from '../../state/redis/chunked-write.ts'
import type { LogView, ReplicaView } from '../replica-view.ts'
import { leaderCommand } from '../replies.ts'
import type { HeldRequest } from '../writes/held-requests.ts'
import type { LargeWrites } from '../writes/large-writes.ts'
import type { Write } from '../writes/write.ts'

const CHUNKS_IN_FLIGHT_MAX = 8

interface ChunkReplica extends ReplicaView {
  readonly log: LogView & { readonly largeWrites: Pick<LargeWrites, 'latencyFactor'> }
}

/**
 * Drives a chunked write at the leader, and holds the partition's requests until it is complete.
 * One chunk is in flight at a time, so the log's other commands wait for one at most. Where commits
 * are slow, as between regions, an entry has a few.
 */
export class ChunkWaits {
  readonly #replica: ChunkReplica
  #inFlight = 0

  constructor(replica: ChunkReplica) {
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
    const { pending } = replica.state.chunks
    if (pending === undefined) replica.held.release('chunks')
    else if (replica.mayServe && this.#inFlight === 0) this.#propose(pending.count)
  }

  #propose(chunksLeft: number): void {
    const replica = this.#replica
    const affordable = Math.ceil(replica.log.largeWrites.latencyFactor)
    const count = Math.min(chunksLeft, affordable, CHUNKS_IN_FLIGHT_MAX)
    this.#inFlight = count
    const respond = (): void => {
      this.#inFlight--
    }
    for (let i = 0; i < count; i++)
      replica.mutate(leaderCommand({ type: 'apply-chunk' }), { respond, isExpired: () => false })
  }
}
