import { type Argv, OK, type Reply } from '../../../../client/redis/reply.ts'
import { failArity, integerAtLeast } from '../../engine/arguments.ts'
import { subcommands } from '../../engine/subcommands.ts'
import { mayMonitor } from '../authorization.ts'
import type { Client } from '../client.ts'
import type { SlowCommand } from '../slow-log.ts'
import { commandGroup } from './definition.ts'

const COUNT_DEFAULT = 10

export const SLOW_LOG_COMMANDS = commandGroup('server', {
  slowlog: {
    arity: -2,
    runLocally: subcommands<Client, Reply>({
      get: [-2, list],
      len: [2, (client) => visibleCommands(client).length],
      reset: [
        2,
        ({ server }) => {
          server.slowLog.reset()
          return OK
        }
      ]
    })
  }
})

/** Without the permission `monitor`, a user sees only their own commands. */
function visibleCommands(client: Client): readonly SlowCommand[] {
  const { commands } = client.server.slowLog
  if (mayMonitor(client)) return commands
  return commands.filter(({ principal }) => principal === client.caller.principal)
}

/** Arguments contain keys and values, so only admins see those of other users. */
function list(client: Client, [text, ...rest]: Argv): Reply {
  if (rest.length > 0) failArity('slowlog|get')
  const error = 'ERR count should be greater than or equal to -1'
  const count = text === undefined ? COUNT_DEFAULT : integerAtLeast(text, -1, error)
  const { caller } = client
  const isAdmin = caller.check([{ permission: 'admin' }]) === undefined
  return visibleCommands(client)
    .slice(0, count < 0 ? undefined : count)
    .map(({ id, seconds, tookUs, argv, address, clientName, principal }) => {
      const shown = isAdmin || principal === caller.principal ? argv : argv.slice(0, 1)
      return [id, seconds, tookUs, shown, address, clientName]
    })
}
