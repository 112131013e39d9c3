import { type Argv, type Reply, statusReply } from '../../../client/redis/reply.ts'
import { commandName, fail, failArity } from './arguments.ts'
import { hasValidArity } from './command.ts'
import type { Args } from './definition.ts'
import type { Keyspace } from './keyspace.ts'

/**
 * `arity` counts all words, including the names of the command and the subcommand. `args` holds
 * only the words after those names. `HELP` shows `usage` after the subcommand's name.
 */
type Subcommand<Context, Result> = readonly [
  arity: number,
  run: (context: Context, args: Args, argv: Args) => Result,
  usage?: string
]

const QUOTED_BYTES_MAX = 128

/** Builds a command such as `CLIENT`, which runs one of its subcommands or lists them for `HELP`. */
export function subcommands<Context = Keyspace, Result = Reply>(
  table: Readonly<Record<string, Subcommand<Context, Result>>>,
  failUnknown = failUnsupported
): (context: Context, argv: Argv) => Result | Reply {
  const help = (_: Context, _args: Args, [command]: Args): Reply => [
    statusReply(`${command.toUpperCase()} <subcommand> [<arg> ...]. Subcommands are:`),
    ...Array.from(all, ([name, [, , usage = '']]) =>
      statusReply(`${name.toUpperCase()} ${usage}`.trim())
    )
  ]
  const all = new Map<string, Subcommand<Context, Result | Reply>>(Object.entries(table))
  all.set('help', [2, help])
  return (context, words) => {
    const argv = words as Args
    const name = argv[1].toLowerCase()
    const [arity, run] = all.get(name) ?? failUnknown(argv)
    if (!hasValidArity({ arity }, argv)) failArity(`${commandName(argv)}|${name}`)
    return run(context, words.slice(2) as Argv as Args, argv)
  }
}

/** For a command of whose subcommands KeyMesh supports only some. */
function failUnsupported([name, subcommand]: Args): never {
  const advice = `run ${name.toUpperCase()} HELP to list the subcommands that KeyMesh supports`
  return fail(`ERR unknown subcommand '${subcommand}'; ${advice}`)
}

export const failUnknownSubcommand = (argv: Args): never => failWithHint('unknown subcommand', argv)

export function failSubcommandSyntax(argv: Args): never {
  return failWithHint('unknown subcommand or wrong number of arguments for', argv)
}

function failWithHint(problem: string, [name, subcommand]: Args): never {
  const quoted = subcommand.slice(0, QUOTED_BYTES_MAX)
  return fail(`ERR ${problem} '${quoted}'. Try ${name.toUpperCase()} HELP.`)
}
