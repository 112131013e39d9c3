import type { MeasureUsage } from '../../../base/platform/resource-usage.ts'
import type { Argv, Reply } from '../../../client/redis/reply.ts'
import { fail } from '../engine/arguments.ts'
import { SCRIPT_PREFIX } from '../evaluation/catalog-cache.ts'
import type { CallContext } from '../evaluation/context.ts'
import type { LuaFunction, Value } from '../lua/values.ts'
import {
  keysAndArguments,
  parseShebang,
  SCRIPT_FLAGS,
  type Shebang,
  WRITE_FLAG_ERROR
} from './declarations.ts'
import { Sandbox } from './sandbox.ts'
import { sha1Hex } from './sha1.ts'
import { sourceCache } from './source-cache.ts'

const SHA1_DIGITS = 40

interface Script {
  readonly source: string
  readonly sha: string
  readonly chunk: LuaFunction
  /** Undefined if the script has no shebang. */
  readonly flags: readonly string[] | undefined
}

/** Implements `EVAL`, `EVALSHA` and `SCRIPT`. */
export class Scripts {
  readonly #sandbox: Sandbox
  readonly #compiled = sourceCache<Script>()
  /**
   * Caches scripts by SHA-1 too, because a lookup by source compares the whole text and can take
   * longer than running the script.
   */
  readonly #bySha = sourceCache<Script>((_, script) => script.source)

  constructor(measure: MeasureUsage) {
    this.#sandbox = new Sandbox('user_script', measure)
  }

  load(context: CallContext, source: string): Script {
    const script = this.#compile(context, source)
    context.catalog.pin(SCRIPT_PREFIX + script.sha, source)
    return script
  }

  sourceOf(context: CallContext, sha: string): string | undefined {
    return sha.length === SHA1_DIGITS
      ? context.catalog.cached(SCRIPT_PREFIX + sha.toLowerCase())
      : undefined
  }

  runSource(context: CallContext, argv: Argv, isReadOnly: boolean): Reply {
    const script = this.#compile(context, argv[1] as string)
    context.catalog.ensure(SCRIPT_PREFIX + script.sha, script.source)
    return this.#run(context, script, argv, isReadOnly)
  }

  runStored(context: CallContext, argv: Argv, isReadOnly: boolean): Reply {
    const sha = argv[1] as string
    const source =
      this.sourceOf(context, sha) ?? fail('NOSCRIPT No matching script. Please use EVAL.')
    const script = this.#bySha.getOrCreate(sha.toLowerCase(), () => this.#compile(context, source))
    return this.#run(context, script, argv, isReadOnly)
  }

  #run(
    context: CallContext,
    { sha, chunk, flags }: Script,
    argv: Argv,
    isReadOnly: boolean
  ): Reply {
    const [keys, args] = keysAndArguments(argv)
    const hasNoWrites = flags?.includes('no-writes')
    if (isReadOnly && hasNoWrites === false) fail(WRITE_FLAG_ERROR)
    const variables = new Map<Value, Value>()
      .set('redis', this.#sandbox.redis)
      .set('KEYS', keys)
      .set('ARGV', args)
    return this.#sandbox.run(
      { context, name: sha, isReadOnly: hasNoWrites ?? isReadOnly, variables },
      chunk
    )
  }

  #compile(context: CallContext, source: string): Script {
    return this.#compiled.getOrCreate(source, () => {
      const shebang = parseShebang(source)
      const flags = shebang === undefined ? undefined : flagsOf(shebang)
      const chunk = this.#sandbox.compile(
        context,
        shebang?.code ?? source,
        'ERR Error compiling script (new function)'
      )
      return { source, sha: sha1Hex(source), chunk, flags }
    })
  }
}

function flagsOf({ engine, options }: Shebang): string[] {
  if (engine !== 'lua') fail(`ERR Unexpected engine in script shebang: #!${engine}`)
  return options.flatMap((option) => {
    if (!option.startsWith('flags=')) fail(`ERR Unknown lua shebang option: ${option}`)
    const flags = option.slice('flags='.length).match(/[^,]+/g) ?? []
    const unknown = flags.find((flag) => !SCRIPT_FLAGS.includes(flag))
    return unknown === undefined ? flags : fail(`ERR Unexpected flag in script shebang: ${unknown}`)
  })
}
