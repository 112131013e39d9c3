import process from 'node:process'
import { isError } from '../base/platform/errors.ts'
import type { LogLevel } from '../base/platform/logger.ts'
import { concatBytes, utf8 } from '../base/protocol/bytes.ts'
import { journalPrefix } from './journal.ts'
import { sinkFor } from './log-sink.ts'
import { type CommandResult, EXIT, type StreamedResult, toCommandFailure } from './result.ts'
import { escapeControls, formatCbor } from './table.ts'

const LINE_END = 0x0a

/** Returns the exit code. */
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
  return result.exitCode ?? EXIT.done
}

/** On a terminal, decodes CBOR and appends a missing newline, so that the prompt starts a line. */
export function plainBytes(value: Uint8Array, isTerminal: boolean): Uint8Array {
  const text = isTerminal ? formatCbor(value) : undefined
  if (text !== undefined) return utf8(`${text}\n`)
  if (!isTerminal || value.length === 0 || value.at(-1) === LINE_END) return value
  return concatBytes([value, Uint8Array.of(LINE_END)])
}

/** Returns the exit code. */
export async function printFailure(error: unknown, json: boolean): Promise<number> {
  if (error instanceof OutputError) {
    printMessage(error.message, 'error')
    return EXIT.fault
  }
  const failure = toCommandFailure(error)
  if (failure === undefined) {
    const detail = isError(error) ? error.stack : String(error)
    printMessage('internal error; please report it', 'error')
    sinkFor(2).write(`${detail}\n`)
    return EXIT.fault
  }
  if (!json) {
    printMessage(failure.message, 'error')
    return failure.exitCode
  }
  try {
    await writeStdout(`${JSON.stringify(failure.json)}\n`)
    return failure.exitCode
  } catch (outputError) {
    return await printFailure(outputError, false)
  }
}

/** Writing to standard output failed, usually because the disk is full. */
export class OutputError extends Error {
  override readonly name = 'Unwritable'
}

/** `level` is the message's priority in systemd's journal. */
export function printMessage(message: string, level?: LogLevel): void {
  const prefix = level === undefined ? '' : journalPrefix(level)
  sinkFor(2).write(`${prefix}keymesh: ${escapeControls(message.replace(/\s*\n\s*/g, ' '))}\n`)
}

/**
 * Resolves with false if the reader has closed the pipe, as `| head -1` does, and otherwise with
 * true. Rejects with OutputError.
 */
export function writeStdout(out: string | Uint8Array): Promise<boolean> {
  return new Promise((resolve, reject) => {
    process.stdout.write(out, (cause: NodeJS.ErrnoException | null | undefined) => {
      if (cause === undefined || cause === null) resolve(true)
      else if (cause.code === 'EPIPE') resolve(false)
      else reject(new OutputError(`cannot write to standard output: ${cause.message}`, { cause }))
    })
  })
}

/**
 * Keeps write errors from becoming uncaught exceptions. `writeStdout` gets them through its
 * callback, and errors on standard error cannot be reported anywhere.
 */
export function ignoreOutputErrors(): void {
  process.stdout.on('error', () => {})
  process.stderr.on('error', () => {})
}
