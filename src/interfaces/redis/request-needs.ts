import { toBytes } from '../../client/redis/byte-string.ts'
import { KeyLayout } from '../../client/redis/key-layout.ts'
import type { Query } from '../../client/redis/messages.ts'
import { decodeProgram, decodeQuery, type Program } from '../../client/redis/messages.ts'
import type { Need } from '../../core/auth/permissions.ts'
import { commandKeys } from './engine/command.ts'
import { DATA_COMMANDS } from './engine/command-table.ts'

/**
 * The permissions that a request from RemoteRedis needs. The receiving node checks them as well as
 * the leader, because only the receiving node can name the caller in the audit log. Throws
 * Malformed.
 */
export function redisNeeds(body: Uint8Array, isWrite: boolean): readonly Need[] {
  return isWrite ? programNeeds(decodeProgram(body)) : queryNeeds(decodeQuery(body))
}

export function queryNeeds(query: Query): readonly Need[] {
  if (query.type === 'read') return programNeeds(query.program)
  if (query.type === 'new-keys')
    return [{ permission: 'read', span: { start: toBytes(query.start), end: toBytes(query.end) } }]
  return [{ permission: query.type === 'size' ? 'monitor' : 'node' }]
}

function programNeeds({ settings, runs }: Program): readonly Need[] {
  // Any partition count works here, because `storedKey` does not depend on it.
  const layout = new KeyLayout(settings.placements, 1)
  return runs.flat().flatMap(({ database, commands }) =>
    commands.flatMap((argv): Need[] => {
      const command = DATA_COMMANDS.get(argv[0]?.toLowerCase() ?? '')
      if (command === undefined) return [{ permission: 'node' }]
      const permission = command.flags.includes('readonly') ? 'read' : 'write'
      return commandKeys(command, argv).map((key) => ({
        permission,
        key: toBytes(layout.storedKey(database, key))
      }))
    })
  )
}
