import { commandName, fail, failArity } from './arguments.ts'
import type { Args, Implementation } from './definition.ts'
import { statusReply } from './reply.ts'

/** `usage` begins with the subcommand's name. The arity counts both names. */
export type Subcommand = readonly [usage: string, arity: number, run: Implementation]

const QUOTED_BYTES_MAX = 128

/** Returns a command that runs one of the subcommands, or lists them for `HELP`. */
export function withSubcommands(subcommands: readonly Subcommand[]): Implementation {
  const help: Implementation = (_, [name]) => [
    statusReply(`${name.toUpperCase()} <subcommand> [<arg> ...]. Subcommands are:`),
    ...all.map(([usage]) => statusReply(usage))
  ]
  const all: readonly Subcommand[] = [...subcommands, ['HELP', 2, help]]
  const byName = new Map(all.map((each) => [commandName(each[0].split(' ')), each]))
  return (db, args) => {
    const name = args[1].toLowerCase()
    const [, arity, run] = byName.get(name) ?? failWithHint('unknown subcommand', args)
    if (arity < 0 ? args.length < -arity : args.length !== arity) {
      failArity(`${commandName(args)}|${name}`)
    }
    return run(db, args)
  }
}

export function failSubcommandSyntax(args: Args): never {
  return failWithHint('unknown subcommand or wrong number of arguments for', args)
}

function failWithHint(problem: string, [name, subcommand]: Args): never {
  const quoted = subcommand.slice(0, QUOTED_BYTES_MAX)
  return fail(`ERR ${problem} '${quoted}'. Try ${name.toUpperCase()} HELP.`)
}
