import { type Argv, errorReply, isErrorReply, type Reply } from '../../../client/redis/reply.ts'
import { hasValidArity } from '../engine/command.ts'
import { formatDouble, parseInteger } from '../engine/numbers.ts'
import type { CallContext } from '../evaluation/context.ts'
import { execution } from '../lua/execution.ts'
import { type Arguments, functionsOf, library } from '../lua/library/arguments.ts'
import { STATEMENT_FORMS } from '../lua/runtime.ts'
import { LuaError, type LuaFunction, NO_VALUES, Table, type Value } from '../lua/values.ts'
import { REDIS_VERSION, REDIS_VERSION_NUMBER } from '../version.ts'
import { toLua } from './conversion.ts'
import { sha1Hex } from './sha1.ts'

export interface ScriptCall {
  readonly context: CallContext
  readonly isReadOnly: boolean
  isResp3: boolean
}

/** The members of `redis` that also exist while a function library is being loaded. */
export const LOAD_TIME_MEMBERS = {
  // `redis.log` does nothing, because the node's log output must not contain user data.
  ...functionsOf({ log: () => NO_VALUES }),
  LOG_DEBUG: 0,
  LOG_VERBOSE: 1,
  LOG_NOTICE: 2,
  LOG_WARNING: 3,
  REDIS_VERSION,
  REDIS_VERSION_NUM: REDIS_VERSION_NUMBER
}

const ECHOED_BYTES_MAX = 128
/** The commands that only a connection can send. */
const CONNECTION_COMMANDS: ReadonlySet<string> = new Set(
  `acl asking auth client config discard exec hello module multi psubscribe punsubscribe quit
  readonly readwrite reset role save sentinel ssubscribe subscribe sunsubscribe unsubscribe unwatch
  wait waitaof watch`.split(/\s+/)
)

const REPLICATION_MODES = { REPL_NONE: 0, REPL_AOF: 1, REPL_SLAVE: 2, REPL_REPLICA: 2, REPL_ALL: 3 }

/** The table `redis`. `current` returns the call of the running script. */
export function redisLibrary(current: () => ScriptCall): Table {
  const table = library(
    {
      call: ({ values }) => toLua(raiseErrors(runCommand(current(), values)), current().isResp3),
      pcall: ({ values }) => toLua(runCommand(current(), values), current().isResp3),
      error_reply: (args) => Table.of({ err: withErrorCode(onlyString(args)) }),
      status_reply: (args) => Table.of({ ok: onlyString(args) }),
      sha1hex: (args) => sha1Hex(onlyString(args)),
      setresp: (args) => {
        const version = args.integer(0)
        if (version !== 2 && version !== 3) raiseReply('ERR RESP version must be 2 or 3.')
        current().isResp3 = version === 3
        return NO_VALUES
      },
      acl_check_cmd: () => raiseReply('ERR KeyMesh does not support redis.acl_check_cmd'),
      breakpoint: () => false,
      debug: () => NO_VALUES,
      // These two do nothing, because a script's writes are always replicated.
      replicate_commands: () => true,
      set_repl: () => NO_VALUES
    },
    { ...LOAD_TIME_MEMBERS, ...REPLICATION_MODES }
  )
  // A `PUBLISH` whose reply is discarded needs no count of its receivers.
  STATEMENT_FORMS.set(table.get('call') as LuaFunction, (...values) => {
    raiseErrors(runCommand(current(), values, true))
    return NO_VALUES
  }).set(table.get('pcall') as LuaFunction, (...values) => {
    runCommand(current(), values, true)
    return NO_VALUES
  })
  return table
}

function raiseErrors(reply: Reply): Reply {
  return isErrorReply(reply) ? raiseReply(reply.text) : reply
}

export function raiseReply(text: string): never {
  throw new LuaError(Table.of({ err: text }))
}

function onlyString(args: Arguments): string {
  return args.values.length === 1 ? args.string(0, '') : raiseReply('ERR wrong number of arguments')
}

function withErrorCode(message: string): string {
  const text = message.replace(/^-/, '')
  return (text.includes(' ') ? text : `ERR ${text}`).trimEnd()
}

/** Converts the numbers in `values` to strings in place. */
function runCommand(call: ScriptCall, values: Value[], isUnread = false): Reply {
  let bytes = 0
  for (let at = 0; at < values.length; at++) {
    const value = values[at]
    const text = typeof value === 'number' ? numberArgument(value) : value
    if (typeof text !== 'string')
      return errorReply('ERR Lua redis lib command arguments must be strings or integers')
    bytes += text.length
    values[at] = text
  }
  const argv = values as Argv
  execution.chargeBytes(bytes)
  const refusal = refusalOf(call, argv)
  if (refusal !== undefined) return errorReply(refusal)
  execution.reserveStack()
  const reply = call.context.run(argv, isUnread)
  // Check after every command, because some take long without reporting their work.
  execution.check()
  return reply
}

/**
 * Formats a number as a command argument. 64-bit integers are written in full, because commands
 * reject an integer with an exponent.
 */
function numberArgument(value: number): string {
  if (Number.isSafeInteger(value)) return String(value)
  return Number.isInteger(value) && Math.abs(value) < 2 ** 63
    ? String(BigInt(value))
    : formatDouble(value)
}

function refusalOf({ context, isReadOnly }: ScriptCall, argv: Argv): string | undefined {
  const name = argv[0]
  if (name === undefined) return 'ERR Please specify at least one argument for this redis lib call'
  const command = context.commandOf(name)
  if (command === undefined) return missingCommandText(name)
  if (!hasValidArity(command, argv))
    return 'ERR Wrong number of args calling Redis command from script'
  if (command.flags.includes('noscript')) return 'ERR This Redis command is not allowed from script'
  if (isReadOnly && (command.flags.includes('write') || command.group === 'pubsub')) {
    return 'ERR Write commands are not allowed from read-only scripts.'
  }
  if (command.name.startsWith('xread') && hasBlockOption(argv)) {
    return `ERR ${name} command is not allowed with BLOCK option from scripts`
  }
  if (usesOtherDatabase(command.name, argv, context.database)) {
    return `ERR a script can use only the database of its connection (database ${context.database})`
  }
  return undefined
}

function missingCommandText(name: string): string {
  const shown = name.slice(0, ECHOED_BYTES_MAX).replace(/[\r\n]/g, ' ')
  if (!CONNECTION_COMMANDS.has(shown.toLowerCase()))
    return `ERR Unknown Redis command called from script: KeyMesh does not support '${shown}'`
  return (
    `ERR This Redis command is not allowed from script: ${shown.toUpperCase()} concerns a ` +
    'connection or its node; send it on its own'
  )
}

function usesOtherDatabase(name: string, argv: Argv, database: number): boolean {
  switch (name) {
    case 'flushall':
      return true
    case 'select':
    case 'move':
      return isOtherNumber(argv.at(-1) as string, database)
    case 'copy':
      return argv.slice(3).some((option) => isOtherNumber(option, database))
    default:
      return false
  }
}

function isOtherNumber(text: string, expected: number): boolean {
  return (parseInteger(text) ?? expected) !== expected
}

function hasBlockOption(argv: Argv): boolean {
  for (let at = 1; at < argv.length; at++) {
    const word = argv[at]?.toLowerCase()
    if (word === 'block' || word === 'streams') return word === 'block'
    if (word === 'group') at += 2
  }
  return false
}
