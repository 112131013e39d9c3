import type { Argv, Reply } from '../../../../client/redis/reply.ts'
import { commandName, fail } from '../../engine/arguments.ts'
import { commandKeys, hasValidArity } from '../../engine/command.ts'
import { subcommands } from '../../engine/subcommands.ts'
import type { Client } from '../client.ts'
import { describeCommand } from './command-description.ts'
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
  if (names.length === 0) return [...commands.values()].map(describeCommand)
  return names.map((name) => {
    const command = commands.get(name.toLowerCase())
    return command === undefined ? null : describeCommand(command)
  })
}

function keysOf({ server }: Client, argv: Argv): Reply {
  const command = server.commands.get(commandName(argv)) ?? fail('ERR Invalid command specified')
  if (!hasValidArity(command, argv)) fail('ERR Invalid number of arguments specified for command')
  const keys = commandKeys(command, argv)
  return keys.length > 0 ? keys : fail('ERR The command has no key arguments')
}
