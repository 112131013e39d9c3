import { type Blocked, type Reply, statusReply } from '../../../client/redis/reply.ts'
import { commandName, fail, failArity } from './arguments.ts'
import type { Args } from './definition.ts'
import type { Keyspace } from './keyspace.ts'

type Run<Context, Result> = (context: Context, args: Args) => Result | Reply

/**
 * `usage` begins with the subcommand's name. `arity` includes the names of the command and the
 * subcommand.
 */
export type Subcommand<Context = Keyspace, Result = Blocked> = readonly [
  usage: string,
  arity: number,
  run: Run<Context, Result>
]

const QUOTED_BYTES_MAX = 128

/** Returns a command that runs one of the subcommands, or lists them for `HELP`. */
export function withSubcommands<Context = Keyspace, Result = Blocked>(
  subcommands: readonly Subcommand<Context, Result>[],
  failUnknown = (args: Args): never => failWithHint('unknown subcommand', args)
): Run<Context, Result> {
  const help: Run<Context, Result> = (_, [name]) => [
    statusReply(`${name.toUpperCase()} <subcommand> [<arg> ...]. Subcommands are:`),
    ...all.map(([usage]) => statusReply(usage))
  ]
  const all: typeof subcommands = [...subcommands, ['HELP', 2, help]]
  const byName = new Map(all.map((each) => [commandName(each[0].split(' ')), each]))
  return (context, args) => {
    const name = args[1].toLowerCase()
    const [, arity, run] = byName.get(name) ?? failUnknown(args)
    if (arity < 0 ? args.length < -arity : args.length !== arity) {
      failArity(`${commandName(args)}|${name}`)
    }
    return run(context, args)
  }
}

export function failSubcommandSyntax(args: Args): never {
  return failWithHint('unknown subcommand or wrong number of arguments for', args)
}

function failWithHint(problem: string, [name, subcommand]: Args): never {
  const quoted = subcommand.slice(0, QUOTED_BYTES_MAX)
  return fail(`ERR ${problem} '${quoted}'. Try ${name.toUpperCase()} HELP.`)
}
