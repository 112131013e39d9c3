import { assert } from '../../../base/platform/assert.ts'
import type { MeasureUsage } from '../../../base/platform/resource-usage.ts'
import type { Reply } from '../../../client/redis/reply.ts'
import { fail } from '../engine/arguments.ts'
import type { CallContext } from '../evaluation/context.ts'
import { compile } from '../lua/compiler.ts'
import { Budget, execution, LimitError } from '../lua/execution.ts'
import { type Arguments, functionsOf, library } from '../lua/library/arguments.ts'
import { BASE_FUNCTIONS, displayText, protectedCall } from '../lua/library/base.ts'
import { BIT_LIBRARY } from '../lua/library/bit.ts'
import { JSON_DEFAULTS, type JsonSettings, jsonLibrary } from '../lua/library/cjson.ts'
import { MSGPACK_LIBRARY } from '../lua/library/cmsgpack.ts'
import { mathLibrary, Rand48 } from '../lua/library/math.ts'
import { STRING_LIBRARY } from '../lua/library/string.ts'
import { STRUCT_LIBRARY } from '../lua/library/struct.ts'
import { TABLE_LIBRARY } from '../lua/library/table.ts'
import {
  asLuaError,
  first,
  type LuaFunction,
  type Results,
  raise,
  Table,
  type Value
} from '../lua/values.ts'
import { toReply } from './conversion.ts'
import { redisLibrary, type ScriptCall } from './redis-library.ts'

const ERROR_BYTES_MAX = 16_384

export interface Invocation {
  readonly context: CallContext
  /** The SHA-1 of the script or the name of the function, for error messages. */
  readonly name: string
  readonly isReadOnly: boolean
  /** Globals that are specific to this run, such as `KEYS`. */
  readonly variables: ReadonlyMap<Value, Value>
}

/** Everything that a script can change, apart from the data. It is discarded after each run. */
interface RunState extends ScriptCall {
  readonly variables: ReadonlyMap<Value, Value>
  json: JsonSettings | undefined
  random: Rand48 | undefined
}

/** Runs Lua code within its limits. All shared tables are read-only, so runs are independent. */
export class Sandbox {
  /**
   * The Lua table `redis`. Callers pass it in `Invocation.variables`. It is not a fixed global,
   * because a function library sees a different `redis` table while loading.
   */
  readonly redis = redisLibrary(() => this.#current)
  readonly #chunkName: string
  readonly #measure: MeasureUsage
  readonly #globals = this.#createGlobals()
  #state: RunState | undefined

  constructor(chunkName: string, measure: MeasureUsage) {
    this.#chunkName = chunkName
    this.#measure = measure
  }

  /** Throws a ReplyError that begins with `errorPrefix` if the source is not valid. */
  compile(context: CallContext, source: string, errorPrefix: string): LuaFunction {
    try {
      // Compile to the end even in the event loop, so that the result can be cached there.
      const { scriptMsMax } = context
      const caller = { scriptMsMax, elapsedMs: () => context.elapsedMs(), checkPace: () => {} }
      const budget = new Budget(caller, this.#measure)
      return this.#withinLimits(context, budget, () =>
        compile(source, this.#chunkName, this.#globals)
      )
    } catch (error) {
      return fail(`${errorPrefix}: ${asLuaError(error).message}`)
    }
  }

  /** Converts the result of `body` to a reply, and a Lua error to a ReplyError. */
  run({ context, name, isReadOnly, variables }: Invocation, body: () => Results): Reply {
    const state = {
      context,
      isReadOnly,
      variables,
      isResp3: false,
      json: undefined,
      random: undefined
    }
    this.#state = state
    try {
      context.budget = context.budget?.addScript() ?? new Budget(context, this.#measure)
      return this.#withinLimits(context, context.budget, () =>
        toReply(first(body()), state.isResp3)
      )
    } catch (error) {
      const { value, line } = asLuaError(error)
      const text =
        errorField(value) ?? `ERR ${value instanceof Table ? 'unknown error' : displayText(value)}`
      return fail(
        `${text.slice(0, ERROR_BYTES_MAX)} script: ${name}, on @${this.#chunkName}:${line}.`
      )
    } finally {
      this.#state = undefined
    }
  }

  #withinLimits<T>(context: CallContext, budget: Budget, body: () => T): T {
    try {
      return execution.run(this.#chunkName, budget, body)
    } catch (error) {
      if (!(error instanceof LimitError)) throw error
      return context.abort(`ERR ${error.message}; it was stopped, and nothing was written`)
    }
  }

  get #current(): RunState {
    assert(this.#state !== undefined, 'Lua code was called while no script was running')
    return this.#state
  }

  #createGlobals(): Table {
    const globals = Table.of({
      ...BASE_FUNCTIONS,
      ...functionsOf({ loadstring: (args) => this.#loadString(args), pcall }),
      _VERSION: 'Lua 5.1',
      bit: BIT_LIBRARY,
      cjson: jsonLibrary(() => (this.#current.json ??= { ...JSON_DEFAULTS })),
      cmsgpack: MSGPACK_LIBRARY,
      math: mathLibrary(() => (this.#current.random ??= this.#newGenerator())),
      os: library({ clock: () => execution.elapsedMs / 1_000 }),
      string: STRING_LIBRARY,
      struct: STRUCT_LIBRARY,
      table: TABLE_LIBRARY
    })
    globals.set('_G', globals)
    const lookUp: LuaFunction = (_, name) =>
      this.#current.variables.get(name) ?? missingGlobal(name)
    globals.metatable = Table.of({ __index: lookUp }).freeze()
    return globals.freeze()
  }

  #newGenerator(): Rand48 {
    const draw = (): number => Math.floor(this.#current.context.random() * 2 ** 24)
    return new Rand48(draw() * 2 ** 24 + draw())
  }

  #loadString(args: Arguments): Results {
    const source = args.string(0)
    try {
      return compile(source, '[string]', this.#globals)
    } catch (error) {
      return [undefined, asLuaError(error).value]
    }
  }
}

const UNSUPPORTED_GLOBALS: readonly Value[] = [
  'coroutine',
  'getfenv',
  'setfenv',
  'load',
  'newproxy'
]

export function missingGlobal(name: Value): never {
  const text = displayText(name).slice(0, ERROR_BYTES_MAX)
  if (UNSUPPORTED_GLOBALS.includes(name)) raise(`KeyMesh does not support '${text}' in scripts`)
  return raise(`Script attempted to access nonexistent global variable '${text}'`)
}

/** As in Redis, `pcall` returns the error of a command as a string rather than as a table. */
function pcall(args: Arguments): Results {
  const results = protectedCall(args.any(0), args.values.slice(1))
  return results[0] ? results : [false, errorField(results[1]) ?? results[1]]
}

function errorField(value: Value): string | undefined {
  const text = value instanceof Table ? value.get('err') : undefined
  return typeof text === 'string' ? text : undefined
}
