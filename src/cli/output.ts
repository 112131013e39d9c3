import process from 'node:process'
import { concatBytes } from '../protocol/bytes.ts'
import { sinkFor } from './log-sink.ts'
import { type CommandResult, EXIT, type StreamedResult, toCommandFailure } from './result.ts'
import { escapeControls } from './table.ts'

const LINE_END = 0x0a

/** Tells `answer` on standard output; the result is the exit code. */
export async function printResult(
  result: CommandResult | StreamedResult,
  json: boolean
): Promise<number> {
  if ('type' in result) return result.exitCode
  if (json) await writeStdout(`${JSON.stringify(result.json())}\n`)
  else {
    const plain = result.plain()
    if (typeof plain === 'string') await writeStdout(`${plain}\n`)
    else await writeStdout(plainBytes(plain, process.stdout.isTTY === true))
  }
  return result.exitCode
}

/** A value as it is; a terminal gets a line end after it, so that the prompt has its own line. */
export function plainBytes(value: Uint8Array, isTerminal: boolean): Uint8Array {
  if (!isTerminal || value.length === 0 || value.at(-1) === LINE_END) return value
  return concatBytes([value, Uint8Array.of(LINE_END)])
}

/** Tells why a command failed; the result is the exit code. */
export async function printFailure(error: unknown, json: boolean): Promise<number> {
  if (error instanceof OutputError) {
    printMessage(error.message)
    return EXIT.fault
  }
  const failure = toCommandFailure(error)
  if (failure === undefined) {
    const detail = error instanceof Error ? error.stack : String(error)
    sinkFor(2).write(`keymesh: a fault of this command; please report it\n${detail}\n`)
    return EXIT.fault
  }
  if (!json) {
    printMessage(failure.message)
    return failure.exitCode
  }
  try {
    await writeStdout(`${JSON.stringify(failure.json)}\n`)
    return failure.exitCode
  } catch (outputError) {
    return await printFailure(outputError, false)
  }
}

/** Standard output takes no more: a full disk, most often. */
export class OutputError extends Error {
  override readonly name = 'Unwritable'
}

/** One line to a person. */
export function printMessage(message: string): void {
  sinkFor(2).write(`keymesh: ${escapeControls(message.replace(/\s*\n\s*/g, ' '))}\n`)
}

/**
 * To standard output. Resolves with true once it left, or with false once it is clear that the
 * reader went away, as in `| head -1`: it has what it wanted. Rejects with Unwritable.
 */
export function writeStdout(out: string | Uint8Array): Promise<boolean> {
  return new Promise((resolve, reject) => {
    process.stdout.write(out, (cause: NodeJS.ErrnoException | null | undefined) => {
      if (cause === undefined || cause === null) resolve(true)
      else if (cause.code === 'EPIPE') resolve(false)
      else reject(new OutputError(`cannot write the answer: ${cause.message}`, { cause }))
    })
  })
}

/**
 * What cannot be written must not end the process with an exception: of an answer, whoever writes
 * it hears by itself; and a complaint that nobody reads is no reason for another one.
 */
export function ignoreOutputErrors(): void {
  process.stdout.on('error', () => {})
  process.stderr.on('error', () => {})
}
