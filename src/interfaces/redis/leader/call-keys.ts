import type { Call } from '../../../client/redis/call.ts'
import type { KeyLayout } from '../../../client/redis/key-layout.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import { commandKeys } from '../engine/command.ts'
import type { CommandTable } from '../evaluation/commands.ts'

/** The stored keys that the arguments of a call name. */
export function storedKeysOf(call: Call, table: CommandTable, layout: KeyLayout): ByteString[] {
  return call.commands
    .flatMap((argv) => {
      const command = table.find(argv[0])
      return command === undefined ? [] : commandKeys(command.spec, argv)
    })
    .map((key) => layout.storedKey(call.database, key))
}
