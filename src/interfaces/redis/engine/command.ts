import type { Argv, Blocked, ByteString, Reply } from '../../../client/redis/reply.ts'
import type { Keyspace } from './keyspace.ts'

/**
 * The positions of a command's keys, as in `COMMAND INFO`. A negative `last` counts from the end.
 */
export type KeyRange = readonly [first: number, last: number, step: number]

export interface CommandSpec {
  /** In lower case. */
  readonly name: string
  /** The section of Redis's manual, such as `string` or `sorted-set`. */
  readonly group: string
  /** The number of arguments, including the name. A negative number is a minimum. */
  readonly arity: number
  /** Redis's flags, such as `write`, `readonly` and `blocking`. */
  readonly flags: readonly string[]
  /**
   * The positions of the keys. If the positions depend on other arguments, a function that returns
   * the keys and never throws.
   */
  readonly keys: KeyRange | ((argv: Argv) => ByteString[])
}

/** Runs a command whose arity has been checked. It may throw a `ReplyError`. */
export type Handler = (db: Keyspace, argv: Argv) => Reply | Blocked

export interface DataCommand extends CommandSpec {
  readonly run: Handler
}

export function isBlocked(result: Reply | Blocked): result is Blocked {
  return typeof result === 'object' && (result as Blocked | null)?.kind === 'blocked'
}

export function hasValidArity({ arity }: Pick<CommandSpec, 'arity'>, argv: Argv): boolean {
  return arity < 0 ? argv.length >= -arity : argv.length === arity
}

export function commandKeys({ keys }: CommandSpec, argv: Argv): ByteString[] {
  if (typeof keys === 'function') return keys(argv)
  const [first, last, step] = keys
  if (first === 0) return []
  const end = last < 0 ? argv.length + last : Math.min(last, argv.length - 1)
  if (step === 1) return argv.slice(first, end + 1)
  const found: ByteString[] = []
  for (let at = first; at <= end; at += step) found.push(argv[at] as ByteString)
  return found
}
