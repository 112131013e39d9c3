import type { Argv, Blocked, ByteString, Reply } from '../../../client/redis/reply.ts'
import type { CommandSpec } from '../engine/command.ts'
import type { Budget } from '../lua/execution.ts'

/**
 * Thrown to end the evaluation of a call and discard its writes. Only the evaluator may catch it;
 * Lua's `pcall` must not. It does not extend `Error`, because capturing a stack would cost more
 * than most commands.
 */
export class Interruption<Reason = unknown> {
  readonly reason: Reason

  constructor(reason: Reason) {
    this.reason = reason
  }
}

/** Scripts and function libraries: named values that the whole cluster shares. */
export interface Catalog {
  /** Reads through the node's cache, which is cleared when the catalog changes. */
  cached(name: string): ByteString | undefined
  /** Makes sure that the entry is stored. A name must always be given the same value. */
  ensure(name: string, value: ByteString): void
  /** Like `ensure`, and the entry is never evicted. */
  pin(name: string, value: ByteString): void
  /** Reads as part of the call's transaction. This is slower than `cached`. */
  read(name: string): ByteString | undefined
  /** Writes as part of the call's transaction. `undefined` deletes the entry. */
  write(name: string, value: ByteString | undefined): void
}

/**
 * A command's only access to the outside. A call can be evaluated several times and on any node, so
 * commands must have no effects except through this context. Every method may throw an
 * Interruption.
 */
export interface CallContext {
  /** The selected database. A script cannot change it. */
  database: number
  readonly catalog: Catalog
  /** The limits that the scripts of this call share. Its first script sets them. */
  budget?: Budget
  readonly scriptMsMax: number
  /** A number in [0, 1). If the call is evaluated again, it gets the same numbers. */
  random(): number
  /** Interrupts the call if it has become too long for the event loop. */
  checkPace(): void
  /** The time for which this call has been running. */
  elapsedMs(): number
  /** Looks up a command that `run` accepts by name, ignoring case. */
  commandOf(name: ByteString): CommandSpec | undefined
  /**
   * Runs a command without blocking. Errors, such as a wrong arity, are returned as replies.
   * With `isUnread`, the caller uses the reply only if it is an error.
   */
  run(argv: Argv, isUnread?: boolean): Reply
  /** Discards the writes of the whole call and answers it with this error. */
  abort(errorText: ByteString): never
}

/** A command that needs more than the keys of a database, such as `EVAL`. */
export interface ContextCommand extends CommandSpec {
  /**
   * Runs the command. The caller has already checked the number of arguments. May throw a
   * `ReplyError`.
   */
  run(context: CallContext, argv: Argv): Reply | Blocked
}
