import { readFileSync } from 'node:fs'
import process from 'node:process'
import { CommanderError } from 'commander'
import { isMissingFile } from '../node/options.ts'
import { readConnectionSettings } from './client-settings.ts'
import { type CliCommand, optionsOf } from './command-spec.ts'
import { COMMANDS, GROUPS, SECTIONS } from './commands.ts'
import { ignoresHangUp } from './hang-up.ts'
import { ignoreOutputErrors, printFailure, printMessage, printResult } from './output.ts'
import { buildProgram } from './program.ts'
import { EXIT } from './result.ts'
import { resolveSettings, type Sources, warnOfUnknownVariables } from './settings.ts'

/** 128 plus the signal number, as in shells. */
const SIGNAL_EXIT_CODES = { SIGHUP: 129, SIGINT: 130, SIGTERM: 143 } as const
/** After a signal, the process exits if standard output makes no progress for this long. */
const UNREAD_MS_MAX = 500

class Interrupted extends Error {
  override readonly name = 'Interrupted'
  readonly exitCode: number

  constructor(signal: keyof typeof SIGNAL_EXIT_CODES) {
    super(`interrupted by ${signal}`)
    this.exitCode = SIGNAL_EXIT_CODES[signal]
  }
}

interface RunState {
  /** Whether to print JSON. It is first guessed from argv, so that it applies to usage errors. */
  json: boolean
  /** Set when a client command starts. */
  signal: AbortSignal | undefined
  isNode: boolean
}

export async function main(): Promise<void> {
  ignoreOutputErrors()
  const state: RunState = { json: wantsJson(), signal: undefined, isNode: false }
  const program = buildProgram(
    { commands: COMMANDS, groups: GROUPS, sections: SECTIONS },
    readVersion(),
    (command, args, flags) => run(state, command, args, flags)
  )
  try {
    await program.parseAsync()
  } catch (error) {
    process.exitCode = await reportError(error, state)
  }
}

async function run(
  state: RunState,
  command: CliCommand,
  args: readonly string[],
  flags: Sources['flags']
): Promise<void> {
  state.isNode = command.kind === 'node'
  const sources: Sources = { flags, environment: process.env, warn: printMessage }
  const spec = optionsOf(command)
  if (state.isNode) warnOfUnknownVariables(sources, [...spec.settings, ...spec.fileSettings])
  const values = resolveSettings(sources, spec)
  state.json = values.get('json') === true
  if (command.kind === 'node') {
    await command.run(values, sources)
    return
  }
  if (command.kind === 'local') {
    process.exitCode = await printResult(await command.run(values, args), state.json)
    return
  }
  if (command.copiesData) {
    const { limitHeapGrowth } = await import('./heap.ts')
    limitHeapGrowth()
  }
  const connection = readConnectionSettings(values, sources)
  const signal = abortOnSignals()
  state.signal = signal
  const result = await command.run({ args, values, connection, signal })
  process.exitCode = await printResult(result, state.json)
}

async function reportError(error: unknown, state: RunState): Promise<number> {
  const { json, signal, isNode } = state
  // The argument parser has already printed the help text.
  if (error instanceof CommanderError) return error.exitCode === 0 ? EXIT.done : EXIT.usage
  const interrupted: unknown = signal?.reason
  if (!(interrupted instanceof Interrupted)) {
    const exitCode = await printFailure(error, json)
    // If a node lacks a file, exit with 1 so that a supervisor restarts it: the file may appear
    // later.
    return isNode && isMissingFile(error) ? 1 : exitCode
  }
  // Print any error other than the interruption: it may say that a write's outcome is unknown.
  if (error !== interrupted) await printFailure(error, json)
  return interrupted.exitCode
}

/** Guesses whether `--json` is set. `keymesh start` never prints JSON on standard output. */
function wantsJson(): boolean {
  const [command, ...rest] = process.argv.slice(2)
  if (command === 'start') return false
  const args = [command, ...rest]
  const end = args.indexOf('--')
  const { KEYMESH_JSON } = process.env
  const flag = args.slice(0, end < 0 ? undefined : end).includes('--json')
  return flag || KEYMESH_JSON === '1' || KEYMESH_JSON === 'true'
}

function readVersion(): string {
  const manifest: unknown = JSON.parse(
    readFileSync(new URL('../../package.json', import.meta.url), 'utf8')
  )
  const { version } = manifest as { readonly version: string }
  return version
}

/**
 * Returns an AbortSignal for SIGHUP, SIGINT and SIGTERM. Receiving the same one twice kills the
 * process.
 */
function abortOnSignals(): AbortSignal {
  const controller = new AbortController()
  for (const name of Object.keys(SIGNAL_EXIT_CODES) as (keyof typeof SIGNAL_EXIT_CODES)[]) {
    // Under `nohup`, leave SIGHUP to the listener in bin/keymesh.js, which ignores it.
    if (name === 'SIGHUP' && ignoresHangUp()) continue
    process.once(name, () => {
      controller.abort(new Interrupted(name))
      exitIfStdoutStalls(SIGNAL_EXIT_CODES[name])
    })
  }
  return controller.signal
}

/** Exits if standard output is not being read, since unwritten output keeps the process alive. */
function exitIfStdoutStalls(exitCode: number): void {
  let previousBytes = Number.POSITIVE_INFINITY
  setInterval(() => {
    const pendingBytes = process.stdout.writableLength
    if (pendingBytes > 0 && pendingBytes >= previousBytes) process.exit(exitCode)
    previousBytes = pendingBytes > 0 ? pendingBytes : Number.POSITIVE_INFINITY
  }, UNREAD_MS_MAX).unref()
}
