import type { Argv, Reply } from '../../client/redis/reply.ts'
import { fail } from './engine/arguments.ts'
import type { Args } from './engine/definition.ts'
import { type Subcommand, withSubcommands } from './engine/subcommands.ts'

/**
 * `arity` counts all words, including the command and subcommand names. `args` holds only the words
 * after those names.
 */
type Entry<Context, Result> = readonly [
  arity: number,
  run: (context: Context, args: Argv) => Result
]

/** Builds a command such as `CLIENT`, of whose subcommands KeyMesh supports only some. */
export function subcommands<Context, Result>(
  table: Readonly<Record<string, Entry<Context, Result>>>
): (context: Context, argv: Argv) => Result | Reply {
  const supported = Object.entries(table).map(
    ([name, [arity, run]]): Subcommand<Context, Result> => [
      name.toUpperCase(),
      arity,
      (context, argv) => run(context, argv.slice(2))
    ]
  )
  const run = withSubcommands(supported, failUnsupported)
  return (context, argv) => run(context, argv as Args)
}

function failUnsupported([name, subcommand]: Args): never {
  const advice = `run ${name.toUpperCase()} HELP to list the subcommands that KeyMesh supports`
  return fail(`ERR unknown subcommand '${subcommand}'; ${advice}`)
}
