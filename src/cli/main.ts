import { readFileSync } from 'node:fs'
import process from 'node:process'
import { CommanderError } from 'commander'
import { connectionOf } from './client-settings.ts'
import { type CliCommand, COMMANDS, GROUPS } from './commands.ts'
import { ignoresHangUp } from './hang-up.ts'
import { outliveReaders, say, sayAnswer, sayFailure } from './output.ts'
import { programOf } from './program.ts'
import { EXIT } from './result.ts'
import { gather, isMissingFile, type Sources } from './settings.ts'

/** What is known of a run when it fails. */
interface Progress {
  /** Guessed at first: the line itself may be what is wrong. */
  json: boolean
  /** Once there is something to give up. */
  signal: AbortSignal | undefined
  isNode: boolean
}

await main()

async function main(): Promise<void> {
  outliveReaders()
  const progress: Progress = { json: wantsJson(), signal: undefined, isNode: false }
  const program = programOf(
    { commands: COMMANDS, groups: GROUPS },
    versionOf(),
    (command, words, flags) => run(progress, command, words, flags)
  )
  try {
    await program.parseAsync()
  } catch (error) {
    process.exitCode = await exitCodeOf(error, progress)
  }
}

async function run(
  progress: Progress,
  command: CliCommand,
  words: readonly string[],
  flags: Sources['flags']
): Promise<void> {
  progress.isNode = command.kind === 'node'
  const sources: Sources = { flags, environment: process.env, warn: say }
  const given = gather(sources, command.vocabulary)
  progress.json = given.get('json') === true
  if (command.kind === 'node') {
    await command.run(given, sources)
    return
  }
  if (command.kind === 'local') {
    process.exitCode = await sayAnswer(await command.run(given), progress.json)
    return
  }
  const connection = connectionOf(given, sources)
  const signal = interruption()
  progress.signal = signal
  const answer = await command.run({ words, given, connection, signal })
  process.exitCode = await sayAnswer(answer, progress.json)
}

async function exitCodeOf(error: unknown, progress: Progress): Promise<number> {
  const { json, signal, isNode } = progress
  // Commander has shown the help.
  if (error instanceof CommanderError) return error.exitCode === 0 ? EXIT.done : EXIT.usage
  const interrupted: unknown = signal?.reason
  if (!(interrupted instanceof Interrupted)) {
    const exitCode = await sayFailure(error, json)
    // A node whose configuration file comes later can start then; 2 says that it never can.
    return isNode && isMissingFile(error) ? 1 : exitCode
  }
  // What may have been written is worth a line, also to somebody in a hurry.
  if (error !== interrupted) await sayFailure(error, json)
  return interrupted.exitCode
}

/** Of `start`, standard output is for the line that says it is ready. */
function wantsJson(): boolean {
  const [command, ...rest] = process.argv.slice(2)
  if (command === 'start') return false
  const words = [command, ...rest]
  const end = words.indexOf('--')
  const { KEYMESH_JSON } = process.env
  const flag = words.slice(0, end < 0 ? undefined : end).includes('--json')
  return flag || KEYMESH_JSON === '1' || KEYMESH_JSON === 'true'
}

function versionOf(): string {
  const manifest: unknown = JSON.parse(
    readFileSync(new URL('../../package.json', import.meta.url), 'utf8')
  )
  const { version } = manifest as { readonly version: string }
  return version
}

/** By the custom of shells: 128 and the number of the signal. */
const CODES = { SIGHUP: 129, SIGINT: 130, SIGTERM: 143 } as const
/** After a signal, a reader of standard output that takes nothing for so long is not waited for. */
const UNREAD_MS_MAX = 500

/** Whoever runs the command wants it to end. */
export class Interrupted extends Error {
  override readonly name = 'Interrupted'
  readonly exitCode: number

  constructor(signal: keyof typeof CODES) {
    super(`ended by ${signal}`)
    this.exitCode = CODES[signal]
  }
}

/** Aborted with Interrupted by the first such signal; another ends the process at once. */
export function interruption(): AbortSignal {
  const controller = new AbortController()
  for (const name of Object.keys(CODES) as (keyof typeof CODES)[]) {
    // Listened to in bin/keymesh.js.
    if (name === 'SIGHUP' && ignoresHangUp()) continue
    process.once(name, () => {
      controller.abort(new Interrupted(name))
      endWhenUnread(CODES[name])
    })
  }
  return controller.signal
}

/** Output that nobody reads would keep the process from ending. */
function endWhenUnread(exitCode: number): void {
  let before = Number.POSITIVE_INFINITY
  setInterval(() => {
    const left = process.stdout.writableLength
    if (left > 0 && left >= before) process.exit(exitCode)
    before = left > 0 ? left : Number.POSITIVE_INFINITY
  }, UNREAD_MS_MAX).unref()
}
