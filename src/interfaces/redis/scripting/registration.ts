import { type LuaFunction, NO_VALUES, Table, type Value } from '../lua/values.ts'
import { SCRIPT_FLAGS } from './declarations.ts'
import { LOAD_TIME_MEMBERS, raiseReply } from './redis-library.ts'
import { missingGlobal } from './sandbox.ts'

export const VALID_NAME = /^\w{1,1024}$/
export const INVALID_NAME_ERROR =
  'ERR Library names can only contain letters, numbers, or underscores(_) and must be at least ' +
  'one character long'

const FIELDS: readonly Value[] = ['function_name', 'callback', 'description', 'flags']
const DESCRIPTION_BYTES_MAX = 4_096
const FUNCTIONS_MAX = 1_000
const REGISTER = 'redis.register_function'
const STRICT_METATABLE = Table.of({ __index: (_, name) => missingGlobal(name) }).freeze()

export interface FunctionInfo {
  readonly name: string
  readonly description: string | null
  readonly flags: readonly string[]
}

export interface Registration {
  readonly info: FunctionInfo
  readonly callback: LuaFunction
}

/** Runs the top level of a library, and returns its functions by their names in lower case. */
export function collectFunctions(
  chunk: LuaFunction,
  variables: Map<Value, Value>
): Map<string, Registration> {
  const functions = new Map<string, Registration>()
  let isLoading = true
  const register: LuaFunction = (...args) => {
    if (!isLoading) raiseReply(`ERR ${REGISTER} can only be called on FUNCTION LOAD command`)
    const registration = args.length === 1 ? fromTable(args[0]) : fromArguments(args)
    const { name } = registration.info
    if (!VALID_NAME.test(name)) raiseReply(INVALID_NAME_ERROR)
    if (functions.has(name.toLowerCase())) raiseReply('ERR Function already exists in the library')
    if (functions.size === FUNCTIONS_MAX)
      raiseReply(`ERR a library can have at most ${FUNCTIONS_MAX} functions`)
    functions.set(name.toLowerCase(), registration)
    return NO_VALUES
  }
  const redis = Table.of({ ...LOAD_TIME_MEMBERS, register_function: register })
  redis.metatable = STRICT_METATABLE
  variables.set('redis', redis.freeze())
  chunk()
  isLoading = false
  return functions
}

function fromArguments(args: readonly Value[]): Registration {
  const [name, callback] = args
  if (args.length !== 2) raiseReply(`ERR wrong number of arguments to ${REGISTER}`)
  if (typeof name !== 'string') raiseReply(`ERR first argument to ${REGISTER} must be a string`)
  if (typeof callback !== 'function')
    raiseReply(`ERR second argument to ${REGISTER} must be a function`)
  return { info: { name, description: null, flags: [] }, callback }
}

function fromTable(table: Value): Registration {
  if (!(table instanceof Table))
    raiseReply(`ERR calling ${REGISTER} with a single argument is only applicable to Lua table`)
  for (const [key] of table.entries())
    if (!FIELDS.includes(key)) raiseReply(`ERR unknown argument given to ${REGISTER}`)
  const [name, callback, description = null, flags = new Table()] = FIELDS.map((field) =>
    table.get(field)
  )
  if (name === undefined) raiseReply(`ERR ${REGISTER} must get a function name argument`)
  if (callback === undefined) raiseReply(`ERR ${REGISTER} must get a callback argument`)
  if (typeof name !== 'string') wrongType('function_name', 'string')
  if (typeof callback !== 'function') wrongType('callback', 'function')
  if (
    description !== null &&
    (typeof description !== 'string' || description.length > DESCRIPTION_BYTES_MAX)
  ) {
    wrongType('description', `string of at most ${DESCRIPTION_BYTES_MAX} bytes`)
  }
  if (!(flags instanceof Table))
    raiseReply(`ERR flags argument to ${REGISTER} must be a table representing function flags`)
  const flagNames = new Set<string>()
  for (const [, flag] of flags.entries()) {
    flagNames.add(
      SCRIPT_FLAGS.includes(flag) ? (flag as string) : raiseReply('ERR unknown flag given')
    )
  }
  return { info: { name, description, flags: [...flagNames] }, callback }
}

function wrongType(field: string, type: string): never {
  return raiseReply(`ERR ${field} argument given to ${REGISTER} must be a ${type}`)
}
