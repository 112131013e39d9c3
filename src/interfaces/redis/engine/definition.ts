import type { Argv, Blocked, ByteString, Reply } from '../../../client/redis/reply.ts'
import type { CommandSpec, DataCommand, Handler, KeyRange } from './command.ts'
import type { Keyspace } from './keyspace.ts'
import { parseInteger } from './numbers.ts'

type Arg = ByteString

/** Typed with at least six arguments, but only as many as the checked arity are sure to exist. */
export type Args = readonly [Arg, Arg, Arg, Arg, Arg, Arg, ...Arg[]]

export type Implementation = (db: Keyspace, args: Args) => Reply | Blocked

/** A command without its `group`, which the command table fills in. */
export type Definition = Omit<DataCommand, 'group'>

export const FIRST_KEY: KeyRange = [1, 1, 1]
export const TWO_KEYS: KeyRange = [1, 2, 1]
export const ALL_KEYS: KeyRange = [1, -1, 1]
export const KEYS_BEFORE_TIMEOUT: KeyRange = [1, -2, 1]
export const KEY_AFTER_SUBCOMMAND: KeyRange = [2, 2, 1]

/** Finds the keys of a command whose argument at `position` is the number of keys that follow. */
export function countedKeys(position: number): (argv: Argv) => ByteString[] {
  return (argv) => {
    const count = Math.max(parseInteger(argv[position] ?? '') ?? 0, 0)
    return argv.slice(position + 1, position + 1 + count)
  }
}

export function withFlags(...flags: readonly string[]) {
  return (
    name: string,
    arity: number,
    run: Implementation,
    keys: CommandSpec['keys'] = FIRST_KEY
  ): Definition => ({
    name,
    arity,
    flags: typeof keys === 'function' ? [...flags, 'movablekeys'] : flags,
    keys,
    run: run as Handler
  })
}

export const reads = withFlags('readonly')
export const writes = withFlags('write')
/** A write that can increase the stored data. */
export const grows = withFlags('write', 'denyoom')
export const blocks = withFlags('write', 'blocking')
