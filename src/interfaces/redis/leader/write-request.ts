import type { CommandId, Program } from '../../../client/redis/messages.ts'
import type { Responder } from '../../../core/replication/replies.ts'

export interface WriteRequest {
  readonly id: CommandId
  readonly program: Program
  readonly responder: Responder
  /** Whether the request stays at the leader while its call blocks. */
  readonly waits: boolean
  /** When the call first blocked, on the Raft group's clock. Earlier calls are served first. */
  readonly since: number
  /** Whether this node has sent it. */
  readonly isLocal: boolean
  /** How long the sender waits for the outcome of a call that does not block. */
  readonly timeoutMs: number
}

export interface Queued extends WriteRequest {
  responder: Responder
  /** The requests of a queue are numbered in their order of arrival. */
  readonly number: number
  /** Identifies the request. Retries have the same name. */
  readonly name: string
  receivedAt: number
  /**
   * Whether the request gets a batch of its own. Set after a shared batch was rejected, to find the
   * request at fault.
   */
  isAlone: boolean
  /** Whether its first call takes too long for the event loop. */
  isSlow: boolean
  /** How often a worker has begun to evaluate that call. */
  longAttempts: number
}

/** A command of another interface that waits for a Redis write. */
export interface PostponedWrite {
  readonly responder: Responder
  submit(): void
}

/** Whether the sender of a blocked call has stopped waiting. */
export const endsWait = ({ waits, program }: WriteRequest): boolean =>
  waits && program.runs.length === 0
