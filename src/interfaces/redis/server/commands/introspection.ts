import { type Argv, type Reply, setReply, statusReply } from '../../../../client/redis/reply.ts'
import { commandName, fail } from '../../engine/arguments.ts'
import { type CommandSpec, commandKeys, hasValidArity } from '../../engine/command.ts'
import { subcommands } from '../../subcommands.ts'
import type { Client } from '../client.ts'
import { commandGroup } from './definition.ts'

// `COMMAND DOCS` is left out: when it fails, redis-cli shows the hints that it has built in.
const subcommand = subcommands<Client, Reply>({
  count: [2, ({ server }) => server.commands.size],
  getkeys: [-3, keysOf],
  info: [-2, describeAll],
  list: [2, ({ server }) => [...server.commands.keys()]]
})

export const INTROSPECTION_COMMANDS = commandGroup('server', {
  command: {
    arity: -1,
    runLocally: (client, argv) =>
      argv.length === 1 ? describeAll(client, []) : subcommand(client, argv)
  }
})

function describeAll({ server: { commands } }: Client, names: Argv): Reply {
  if (names.length === 0) return [...commands.values()].map(describe)
  return names.map((name) => describe(commands.get(name.toLowerCase())))
}

/** The last four elements are ACL categories, tips, key specifications and subcommands. */
function describe(command: CommandSpec | undefined): Reply {
  if (command === undefined) return null
  const { name, arity, flags, keys } = command
  const isMovable = typeof keys === 'function'
  const flagSet = setReply([...flags, ...(isMovable ? ['movablekeys'] : [])].map(statusReply))
  return [name, arity, flagSet, ...(isMovable ? [0, 0, 0] : keys), setReply([]), [], [], []]
}

function keysOf({ server }: Client, argv: Argv): Reply {
  const command = server.commands.get(commandName(argv)) ?? fail('ERR Invalid command specified')
  if (!hasValidArity(command, argv)) fail('ERR Invalid number of arguments specified for command')
  const keys = commandKeys(command, argv)
  return keys.length > 0 ? keys : fail('ERR The command has no key arguments')
}
