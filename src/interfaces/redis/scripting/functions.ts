import type { MeasureUsage } from '../../../base/platform/resource-usage.ts'
import {
  type Argv,
  mapReply,
  OK,
  type Reply,
  setReply,
  statusReply
} from '../../../client/redis/reply.ts'
import { ArgumentReader, fail, oneOf } from '../engine/arguments.ts'
import { matchesGlob } from '../engine/glob.ts'
import type { CallContext } from '../evaluation/context.ts'
import type { LuaFunction, Value } from '../lua/values.ts'
import { keysAndArguments, parseShebang, WRITE_FLAG_ERROR } from './declarations.ts'
import {
  collectFunctions,
  type FunctionInfo,
  INVALID_NAME_ERROR,
  VALID_NAME
} from './registration.ts'
import { Sandbox } from './sandbox.ts'
import { sourceCache } from './source-cache.ts'

/**
 * All libraries are stored as JSON under this one name, so that the check for duplicate function
 * names is atomic.
 */
const CATALOG_ENTRY = 'functions'
const CATALOG_BYTES_MAX = 1_000_000
const NOT_FOUND = 'ERR Function not found'

interface Library {
  readonly name: string
  readonly source: string
  readonly functions: readonly FunctionInfo[]
}

type FunctionIndex = ReadonlyMap<string, { readonly info: FunctionInfo; readonly source: string }>

/** Implements `FCALL` and `FUNCTION`. */
export class Functions {
  readonly #sandbox: Sandbox
  readonly #chunks = sourceCache<LuaFunction>()
  readonly #indexes = sourceCache<FunctionIndex>()

  constructor(measure: MeasureUsage) {
    this.#sandbox = new Sandbox('user_function', measure)
  }

  /**
   * Implements `FCALL`. Reruns the library's top level each time. Otherwise the library's local
   * variables would keep state that differs between nodes and outlives a discarded attempt.
   */
  call(context: CallContext, argv: Argv, isReadOnlyCommand: boolean): Reply {
    const stored = context.catalog.cached(CATALOG_ENTRY) ?? '[]'
    const index = this.#indexes.getOrCreate(stored, () => indexOf(JSON.parse(stored)))
    const key = (argv[1] as string).toLowerCase()
    const { info, source } = index.get(key) ?? fail(NOT_FOUND)
    const [keys, args] = keysAndArguments(argv, 'ERR Bad number of keys provided')
    const isReadOnly = info.flags.includes('no-writes')
    if (isReadOnlyCommand && !isReadOnly) fail(WRITE_FLAG_ERROR)
    const chunk = this.#compile(context, source)
    const variables = new Map<Value, Value>()
    return this.#sandbox.run({ context, name: info.name, isReadOnly, variables }, () => {
      const { callback } = collectFunctions(chunk, variables).get(key) ?? fail(NOT_FOUND)
      variables.set('redis', this.#sandbox.redis)
      return callback(keys, args)
    })
  }

  load(context: CallContext, args: Argv): Reply {
    const options = args.slice(0, -1)
    for (const option of options) oneOf(option, ['replace'], `ERR Unknown option given: ${option}`)
    const library = this.#describe(context, args.at(-1) as string)
    writeLibraries(context, withLibrary(readLibraries(context), library, options.length > 0))
    return library.name
  }

  restore(context: CallContext, [payload = '', option = 'append', ...rest]: Argv): Reply {
    const wrongPolicy = 'ERR the restore policy must be one of FLUSH, APPEND and REPLACE'
    const policy = oneOf([option, ...rest].join(' '), ['append', 'flush', 'replace'], wrongPolicy)
    let libraries = policy === 'flush' ? [] : readLibraries(context)
    for (const source of parseDump(payload)) {
      libraries = withLibrary(libraries, this.#describe(context, source), policy === 'replace')
    }
    return writeLibraries(context, libraries)
  }

  #describe(context: CallContext, source: string): Library {
    const name = libraryName(source)
    const chunk = this.#compile(context, source)
    const variables = new Map<Value, Value>()
    const functions: FunctionInfo[] = []
    this.#sandbox.run({ context, name, isReadOnly: true, variables }, () => {
      for (const { info } of collectFunctions(chunk, variables).values()) functions.push(info)
      return undefined
    })
    return functions.length > 0 ? { name, source, functions } : fail('ERR No functions registered')
  }

  #compile(context: CallContext, source: string): LuaFunction {
    return this.#chunks.getOrCreate(source, () =>
      this.#sandbox.compile(
        context,
        parseShebang(source)?.code ?? source,
        'ERR Error compiling function'
      )
    )
  }
}

export function deleteLibrary(context: CallContext, [name]: Argv): Reply {
  const libraries = readLibraries(context)
  const others = libraries.filter((library) => library.name !== name)
  return others.length < libraries.length
    ? writeLibraries(context, others)
    : fail('ERR Library not found')
}

export function flushLibraries(context: CallContext, args: Argv): Reply {
  oneOf(args.join(' '), ['', 'sync', 'async'], 'ERR FUNCTION FLUSH only supports SYNC|ASYNC option')
  return writeLibraries(context, [])
}

export function listLibraries(context: CallContext, args: Argv): Reply {
  const reader = new ArgumentReader(args, 0)
  let hasCode = false
  let pattern: string | undefined
  while (reader.remaining > 0) {
    if (!hasCode && reader.accept('withcode')) hasCode = true
    else if (pattern !== undefined || !reader.accept('libraryname'))
      fail(`ERR Unknown argument ${reader.next()}`)
    else
      pattern =
        reader.remaining > 0 ? reader.next() : fail('ERR library name argument was not given')
  }
  return readLibraries(context)
    .filter(({ name }) => matchesGlob(pattern ?? '*', name))
    .map(({ name, source, functions }) => {
      const code = hasCode ? ['library_code', source] : []
      const infos = functions.map(functionReply)
      return mapReply(['library_name', name, 'engine', 'LUA', 'functions', infos, ...code])
    })
}

function functionReply({ name, description, flags }: FunctionInfo): Reply {
  const flagSet = setReply(flags.map(statusReply))
  return mapReply(['name', name, 'description', description, 'flags', flagSet])
}

export function libraryStats(context: CallContext): Reply {
  const libraries = readLibraries(context)
  const counts = ['libraries_count', libraries.length, 'functions_count', indexOf(libraries).size]
  return mapReply(['running_script', null, 'engines', mapReply(['LUA', mapReply(counts)])])
}

/** The payload is a JSON array of the sources. */
export function dumpLibraries(context: CallContext): Reply {
  return JSON.stringify(readLibraries(context).map(({ source }) => source))
}

function parseDump(payload: string): string[] {
  const invalid =
    'ERR payload version or checksum are wrong; only dumps made by KeyMesh can be restored'
  let sources: unknown
  try {
    sources = JSON.parse(payload.slice(0, CATALOG_BYTES_MAX))
  } catch {
    fail(invalid)
  }
  const isByteString = (source: unknown) =>
    typeof source === 'string' && !/[\u0100-\uffff]/.test(source)
  return Array.isArray(sources) && sources.every(isByteString) ? sources : fail(invalid)
}

function libraryName(source: string): string {
  const { engine, options } = parseShebang(source) ?? fail('ERR Missing library metadata')
  const unknown = options.find((option) => !/^name=/i.test(option))
  if (unknown !== undefined) fail(`ERR Invalid metadata value given: ${unknown}`)
  if (options.length > 1) fail('ERR Invalid metadata value, name argument was given multiple times')
  const name =
    options[0]?.replace(/^name=(["']?)(.*)\1$/i, '$2') ?? fail('ERR Library name was not given')
  if (engine.toLowerCase() !== 'lua') fail(`ERR Engine '${engine}' not found`)
  return VALID_NAME.test(name) ? name : fail(INVALID_NAME_ERROR)
}

function withLibrary(
  libraries: readonly Library[],
  added: Library,
  mayReplace: boolean
): Library[] {
  const others = libraries.filter(({ name }) => name !== added.name)
  if (others.length < libraries.length && !mayReplace)
    fail(`ERR Library '${added.name}' already exists`)
  const index = indexOf(others)
  const taken = added.functions.find(({ name }) => index.has(name.toLowerCase()))
  return taken === undefined
    ? [...others, added]
    : fail(`ERR Function ${taken.name} already exists`)
}

function indexOf(libraries: readonly Library[]): FunctionIndex {
  return new Map(
    libraries.flatMap(({ source, functions }) =>
      functions.map((info) => [info.name.toLowerCase(), { info, source }])
    )
  )
}

function readLibraries({ catalog }: CallContext): readonly Library[] {
  return JSON.parse(catalog.read(CATALOG_ENTRY) ?? '[]')
}

function writeLibraries({ catalog }: CallContext, libraries: readonly Library[]): Reply {
  const text = JSON.stringify(libraries)
  if (text.length > CATALOG_BYTES_MAX) {
    fail(`ERR the libraries would have ${text.length} bytes; the maximum is ${CATALOG_BYTES_MAX}`)
  }
  catalog.write(CATALOG_ENTRY, libraries.length === 0 ? undefined : text)
  return OK
}
