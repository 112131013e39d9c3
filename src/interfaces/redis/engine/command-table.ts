import { Malformed } from '../../../base/protocol/bytes.ts'
import {
  type Argv,
  type Blocked,
  errorReply,
  type Reply,
  ReplyError
} from '../../../client/redis/reply.ts'
import { commandName, failArity } from './arguments.ts'
import { type DataCommand, hasValidArity } from './command.ts'
import { BITFIELD_COMMANDS } from './commands/bitfields.ts'
import { BITMAP_COMMANDS } from './commands/bitmaps.ts'
import { CONSUMER_GROUP_COMMANDS } from './commands/consumer-groups.ts'
import { DUMP_COMMANDS } from './commands/dump.ts'
import { EXPIRY_COMMANDS } from './commands/expiry.ts'
import { FIELD_EXPIRY_COMMANDS } from './commands/field-expiry.ts'
import { GEO_COMMANDS } from './commands/geo.ts'
import { HASH_COMMANDS } from './commands/hashes.ts'
import { HYPERLOGLOG_COMMANDS } from './commands/hyperloglogs.ts'
import { KEY_COMMANDS } from './commands/keys.ts'
import { LCS_COMMAND } from './commands/lcs.ts'
import { LIST_COMMANDS } from './commands/lists.ts'
import { SET_COMMANDS } from './commands/sets.ts'
import { SORT_COMMANDS } from './commands/sort.ts'
import { SORTED_SET_ALGEBRA_COMMANDS } from './commands/sorted-set-algebra.ts'
import { SORTED_SET_RANGE_COMMANDS } from './commands/sorted-set-ranges.ts'
import { SORTED_SET_COMMANDS } from './commands/sorted-sets.ts'
import { XINFO_COMMAND } from './commands/stream-info.ts'
import { STREAM_READ_COMMANDS } from './commands/stream-reads.ts'
import { STREAM_COMMANDS } from './commands/streams.ts'
import { STRING_COMMANDS } from './commands/strings.ts'
import type { Definition } from './definition.ts'
import type { Keyspace } from './keyspace.ts'

const GROUPS: Readonly<Record<string, readonly Definition[]>> = {
  generic: [...KEY_COMMANDS, ...EXPIRY_COMMANDS, ...SORT_COMMANDS, ...DUMP_COMMANDS],
  string: [...STRING_COMMANDS, LCS_COMMAND],
  bitmap: [...BITMAP_COMMANDS, ...BITFIELD_COMMANDS],
  hash: [...HASH_COMMANDS, ...FIELD_EXPIRY_COMMANDS],
  list: LIST_COMMANDS,
  set: SET_COMMANDS,
  'sorted-set': [
    ...SORTED_SET_COMMANDS,
    ...SORTED_SET_RANGE_COMMANDS,
    ...SORTED_SET_ALGEBRA_COMMANDS
  ],
  stream: [...STREAM_COMMANDS, ...STREAM_READ_COMMANDS, ...CONSUMER_GROUP_COMMANDS, XINFO_COMMAND],
  geo: GEO_COMMANDS,
  hyperloglog: HYPERLOGLOG_COMMANDS
}

/** The commands that access only the keys in their arguments, indexed by lower-case name. */
export const DATA_COMMANDS: ReadonlyMap<string, DataCommand> = new Map(
  Object.entries(GROUPS).flatMap(([group, definitions]) =>
    definitions.map((definition) => [definition.name, { ...definition, group }] as const)
  )
)

/**
 * Runs a command, and converts ReplyError and Malformed to error replies. Other exceptions, such as
 * those from the rows and hooks of `db`, propagate.
 */
export function runCommand(db: Keyspace, command: DataCommand, argv: Argv): Reply | Blocked {
  db.setReading(command.flags.includes('readonly'))
  try {
    if (!hasValidArity(command, argv)) failArity(command.name)
    return command.run(db, argv)
  } catch (error) {
    // Replace line breaks, which can come from a quoted argument and would end the reply early.
    if (error instanceof ReplyError) return errorReply(error.message.replace(/[\r\n]/g, ' '))
    if (error instanceof Malformed) return errorReply(`ERR the value is damaged: ${error.message}`)
    throw error
  } finally {
    db.setReading(false)
  }
}

/** Runs a waiting command again after one of its keys has changed. */
export function resumeBlocked(db: Keyspace, blocked: Blocked): Reply | Blocked {
  const command = DATA_COMMANDS.get(commandName(blocked.retry)) as DataCommand
  const hasAwaitedType = blocked.keys.some((key) => db.typeOf(key) === blocked.type)
  if (hasAwaitedType) return runCommand(db, command, blocked.retry)
  if (command.name !== 'xreadgroup') return blocked
  const code = blocked.keys.some((key) => db.has(key)) ? 'WRONGTYPE' : 'NOGROUP'
  return errorReply(`${code} the stream key no longer exists`)
}
