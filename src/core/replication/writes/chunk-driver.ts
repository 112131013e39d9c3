import type { LogPort, ReplicaPort } from '../partition/replica-port.ts'
import { leaderCommand } from '../replies.ts'
import type { LargeWrites } from './large-writes.ts'

const CHUNKS_IN_FLIGHT_MAX = 8

interface ChunkReplica extends ReplicaPort {
  readonly log: LogPort & { readonly largeWrites: Pick<LargeWrites, 'latencyFactor'> }
}

/**
 * Drives a chunked write at the leader, and then releases the requests that waited for it.
 * One chunk is in flight at a time, so the log's other commands wait for one at most. Where commits
 * are slow, as between regions, an entry has a few.
 */
export class ChunkDriver {
  readonly #replica: ChunkReplica
  #inFlight = 0

  constructor(replica: ChunkReplica) {
    this.#replica = replica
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
      replica.propose(leaderCommand({ type: 'apply-chunk' }), { respond, isExpired: () => false })
  }
}
