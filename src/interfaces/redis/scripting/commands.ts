import type { MeasureUsage } from '../../../base/platform/resource-usage.ts'
import type { Argv, Reply } from '../../../client/redis/reply.ts'
import { fail } from '../engine/arguments.ts'
import { subcommands } from '../engine/subcommands.ts'
import type { CallContext, ContextCommand } from '../evaluation/context.ts'
import { declaredKeys } from './declarations.ts'
import {
  deleteLibrary,
  dumpLibraries,
  Functions,
  flushLibraries,
  libraryStats,
  listLibraries
} from './functions.ts'
import { Scripts } from './scripts.ts'

/** A script cannot be killed. It ends at its time limit, and changes nothing then. */
const NOT_BUSY = 'NOTBUSY No scripts in execution right now.'

/** `SCRIPT FLUSH` is not among these commands, because the connection handles it. */
export function scriptCommands(measure: MeasureUsage): readonly ContextCommand[] {
  const scripts = new Scripts(measure)
  const functions = new Functions(measure)
  const script = subcommands<CallContext, Reply>({
    exists: [
      -3,
      (context, shas) => shas.map((sha) => Number(scripts.sourceOf(context, sha) !== undefined))
    ],
    kill: [2, () => fail(NOT_BUSY)],
    load: [3, (context, [source = '']) => scripts.load(context, source).sha]
  })
  const library = subcommands<CallContext, Reply>({
    delete: [3, deleteLibrary],
    dump: [2, dumpLibraries],
    flush: [-2, flushLibraries],
    kill: [2, () => fail(NOT_BUSY)],
    list: [-2, listLibraries],
    load: [-3, (context, args) => functions.load(context, args)],
    restore: [-3, (context, args) => functions.restore(context, args)],
    stats: [2, libraryStats]
  })
  const keyless = { group: 'scripting', arity: -2, flags: ['noscript'], keys: [0, 0, 0] } as const
  return [
    ...withReadOnlyForm('eval', scripts.runSource.bind(scripts)),
    ...withReadOnlyForm('evalsha', scripts.runStored.bind(scripts)),
    ...withReadOnlyForm('fcall', functions.call.bind(functions)),
    { ...keyless, name: 'script', run: script },
    { ...keyless, name: 'function', run: library }
  ]
}

function withReadOnlyForm(
  name: string,
  run: (context: CallContext, argv: Argv, isReadOnly: boolean) => Reply
): ContextCommand[] {
  return [false, true].map((isReadOnly) => ({
    name: isReadOnly ? `${name}_ro` : name,
    group: 'scripting',
    arity: -3,
    flags: isReadOnly ? ['readonly', 'noscript'] : ['noscript'],
    keys: declaredKeys,
    run: (context, argv) => run(context, argv, isReadOnly)
  }))
}
