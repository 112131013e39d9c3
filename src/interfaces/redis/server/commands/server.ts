import { type Argv, OK, type Reply } from '../../../../client/redis/reply.ts'
import { integerAtLeast, NOT_POSITIVE, oneOf } from '../../engine/arguments.ts'
import { subcommands } from '../../engine/subcommands.ts'
import { SCRIPT_PREFIX } from '../../evaluation/catalog-cache.ts'
import type { Client, Command } from '../client.ts'
import { commandGroup } from './definition.ts'

// Every acknowledged write is already on the disks of a majority, so `SAVE`, `WAIT` and `WAITAOF`
// have nothing to wait for.
export const SERVER_COMMANDS = commandGroup('server', {
  acl: {
    arity: -2,
    runLocally: subcommands<Client, Reply>({ whoami: [2, ({ userName }) => userName] })
  },
  lastsave: { arity: 1, runLocally: ({ server }) => Math.floor(server.clock.wall() / 1_000) },
  module: { arity: -2, runLocally: subcommands<Client, Reply>({ list: [2, () => []] }) },
  role: { arity: 1, runLocally: () => ['master', 0, []] },
  save: { arity: 1, flags: ['no_multi'], runLocally: () => OK },
  wait: { arity: 3, flags: ['fast'], runLocally: syncedReplicas },
  waitaof: {
    arity: 4,
    flags: ['fast'],
    runLocally: (client, argv) => [1, syncedReplicas(client, argv)]
  }
})

/** The executor runs the other subcommands of `SCRIPT`. */
export const SCRIPT_FLUSH: Command = {
  name: 'script',
  group: 'scripting',
  arity: -2,
  flags: [],
  keys: [0, 0, 0],
  runLocally: ({ server }, argv) => {
    oneOf(
      argv.slice(2).join(' '),
      ['', 'sync', 'async'],
      'ERR SCRIPT FLUSH only supports SYNC|ASYNC option'
    )
    return new Promise((resolve) => server.executor.clearCatalog(SCRIPT_PREFIX, resolve))
  }
}

/**
 * The reply to `WAIT`: how many replicas besides the leader are sure to have each acknowledged
 * write on disk.
 */
function syncedReplicas({ server }: Client, argv: Argv): number {
  for (const text of argv.slice(1)) integerAtLeast(text, 0, NOT_POSITIVE)
  const sizes = server
    .map()
    ?.placements.slice(1)
    .map(({ members }) => members.length) ?? [1]
  return Math.floor(Math.min(...sizes) / 2)
}
