import type { Reservation } from '../../../base/platform/output-budget.ts'
import type { Argv, ByteString, Reply } from '../../../client/redis/reply.ts'

export type OnReply = (reply: Reply) => void

/** Gets false if the command has ended for another reason, such as an element. */
export type OnUnblocked = (wasUnblocked: boolean) => void

export interface HeldReplies {
  readonly bytes: number
  /** What to reserve for the next attempt if they are refused. Default: `bytes`. */
  readonly expectedBytes?: number
  /** Only replies that can be produced again are ever refused. */
  readonly isRepeatable: boolean
  /** Whether they include the next reply to deliver. */
  readonly isFirst: boolean
}

/** Lets a connection slow its session down to the speed at which the client reads. */
export interface ReplyFlow {
  /** No command is sent to a leader while this is true. */
  readonly isPaused: boolean
  /** Counts replies until they are delivered, or refuses them and pauses until they fit. */
  reserve(replies: HeldReplies): Reservation | undefined
}

/**
 * The commands of one connection. They take effect and are answered in the order of the calls, so a
 * pipeline may be submitted without waiting. Failures are error replies. No callback is called
 * synchronously.
 */
export interface RedisSession {
  /** The user whose permissions apply to later calls. The empty string allows all keys. */
  principal: string
  /** Whether a blocking command is waiting. */
  readonly isWaiting: boolean
  /** Whether it is also certain to have found no data. Other clients are told only this. */
  readonly isBlocked: boolean
  readonly watchedKeyCount: number
  /** Called when a blocking command starts to wait. */
  onBlocked: (() => void) | undefined
  flow: ReplyFlow | undefined
  /** If set, large replies may arrive encoded for this client. */
  protocol: { readonly isResp3: boolean } | undefined
  /** Answers a command of the node's server, such as `INFO`, for a script of this connection. */
  runLocally: ((argv: Argv, done: OnReply) => void) | undefined
  /** Continues if `flow` had paused the session. */
  resume(): void
  run(database: number, argv: Argv, done: OnReply): void
  /**
   * Runs the commands atomically, and forgets the watched keys. The reply is an array of their
   * replies, the null array if a watched key has changed, or an error.
   */
  exec(database: number, commands: readonly Argv[], done: OnReply): void
  watch(database: number, keys: readonly ByteString[], done: OnReply): void
  unwatch(): void
  /**
   * Ends the wait of the first unanswered blocking command with `reply`, or as if it had timed out,
   * even if that wait has yet to begin. Returns false if there is no such command. Otherwise
   * `done` is called, even if the session closes.
   */
  unblock(reply?: Reply, done?: OnUnblocked): boolean
  /** Drops the commands that have not started. No callback is called afterwards. */
  close(): void
}
