import { readFileSync } from 'node:fs'
import process from 'node:process'
import { CommanderError } from 'commander'
import { readConnectionSettings } from './client-settings.ts'
import { type CliCommand, COMMANDS, GROUPS } from './commands.ts'
import { ignoresHangUp } from './hang-up.ts'
import { ignoreOutputErrors, printFailure, printMessage, printResult } from './output.ts'
import { buildProgram } from './program.ts'
import { EXIT } from './result.ts'
import { isMissingFile, resolveSettings, type Sources } from './settings.ts'

/** What is known of a run when it fails. */
interface RunState {
  /** Guessed at first: the line itself may be what is wrong. */
  json: boolean
  /** Once there is something to give up. */
  signal: AbortSignal | undefined
  isNode: boolean
}

await main()

async function main(): Promise<void> {
  ignoreOutputErrors()
  const state: RunState = { json: wantsJson(), signal: undefined, isNode: false }
  const program = buildProgram(
    { commands: COMMANDS, groups: GROUPS },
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
  const values = resolveSettings(sources, command.options)
  state.json = values.get('json') === true
  if (command.kind === 'node') {
    await command.run(values, sources)
    return
  }
  if (command.kind === 'local') {
    process.exitCode = await printResult(await command.run(values), state.json)
    return
  }
  const connection = readConnectionSettings(values, sources)
  const signal = abortOnSignals()
  state.signal = signal
  const result = await command.run({ args, values, connection, signal })
  process.exitCode = await printResult(result, state.json)
}

async function reportError(error: unknown, state: RunState): Promise<number> {
  const { json, signal, isNode } = state
  // Commander has shown the help.
  if (error instanceof CommanderError) return error.exitCode === 0 ? EXIT.done : EXIT.usage
  const interrupted: unknown = signal?.reason
  if (!(interrupted instanceof Interrupted)) {
    const exitCode = await printFailure(error, json)
    // A node whose configuration file comes later can start then; 2 says that it never can.
    return isNode && isMissingFile(error) ? 1 : exitCode
  }
  // What may have been written is worth a line, also to somebody in a hurry.
  if (error !== interrupted) await printFailure(error, json)
  return interrupted.exitCode
}

/** Of `start`, standard output is for the line that says it is ready. */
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

/** By the custom of shells: 128 and the number of the signal. */
const SIGNAL_EXIT_CODES = { SIGHUP: 129, SIGINT: 130, SIGTERM: 143 } as const
/** After a signal, a reader of standard output that takes nothing for so long is not waited for. */
const UNREAD_MS_MAX = 500

/** Whoever runs the command wants it to end. */
export class Interrupted extends Error {
  override readonly name = 'Interrupted'
  readonly exitCode: number

  constructor(signal: keyof typeof SIGNAL_EXIT_CODES) {
    super(`ended by ${signal}`)
    this.exitCode = SIGNAL_EXIT_CODES[signal]
  }
}

/** Aborted with Interrupted by the first such signal; another ends the process at once. */
export function abortOnSignals(): AbortSignal {
  const controller = new AbortController()
  for (const name of Object.keys(SIGNAL_EXIT_CODES) as (keyof typeof SIGNAL_EXIT_CODES)[]) {
    // Listened to in bin/keymesh.js.
    if (name === 'SIGHUP' && ignoresHangUp()) continue
    process.once(name, () => {
      controller.abort(new Interrupted(name))
      exitIfStdoutStalls(SIGNAL_EXIT_CODES[name])
    })
  }
  return controller.signal
}

/** Output that nobody reads would keep the process from ending. */
function exitIfStdoutStalls(exitCode: number): void {
  let previousBytes = Number.POSITIVE_INFINITY
  setInterval(() => {
    const pendingBytes = process.stdout.writableLength
    if (pendingBytes > 0 && pendingBytes >= previousBytes) process.exit(exitCode)
    previousBytes = pendingBytes > 0 ? pendingBytes : Number.POSITIVE_INFINITY
  }, UNREAD_MS_MAX).unref()
}
