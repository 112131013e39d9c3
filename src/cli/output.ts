import process from 'node:process'
import { concatBytes } from '../protocol/bytes.ts'
import { linesTo } from './log-sink.ts'
import { type Answer, EXIT, failedBy, type Told } from './result.ts'
import { escaped } from './table.ts'

const LINE_END = 0x0a

/** Tells `answer` on standard output; the result is the exit code. */
export async function sayAnswer(answer: Answer | Told, json: boolean): Promise<number> {
  if ('type' in answer) return answer.exitCode
  if (json) await tell(`${JSON.stringify(answer.json())}\n`)
  else {
    const plain = answer.plain()
    if (typeof plain === 'string') await tell(`${plain}\n`)
    else await tell(plainBytes(plain, process.stdout.isTTY === true))
  }
  return answer.exitCode
}

/** A value as it is; a terminal gets a line end after it, so that the prompt has its own line. */
export function plainBytes(value: Uint8Array, isTerminal: boolean): Uint8Array {
  if (!isTerminal || value.length === 0 || value.at(-1) === LINE_END) return value
  return concatBytes([value, Uint8Array.of(LINE_END)])
}

/** Tells why a command failed; the result is the exit code. */
export async function sayFailure(error: unknown, json: boolean): Promise<number> {
  if (error instanceof Unwritable) {
    say(error.message)
    return EXIT.fault
  }
  const failed = failedBy(error)
  if (failed === undefined) {
    const detail = error instanceof Error ? error.stack : String(error)
    linesTo(2).write(`keymesh: a fault of this command; please report it\n${detail}\n`)
    return EXIT.fault
  }
  if (!json) {
    say(failed.message)
    return failed.exitCode
  }
  try {
    await tell(`${JSON.stringify(failed.json)}\n`)
    return failed.exitCode
  } catch (unwritable) {
    return await sayFailure(unwritable, false)
  }
}

/** Standard output takes no more: a full disk, most often. */
export class Unwritable extends Error {
  override readonly name = 'Unwritable'
}

/** One line to a person. */
export function say(message: string): void {
  linesTo(2).write(`keymesh: ${escaped(message.replace(/\s*\n\s*/g, ' '))}\n`)
}

/**
 * To standard output. Resolves with true once it left, or with false once it is clear that the
 * reader went away, as in `| head -1`: it has what it wanted. Rejects with Unwritable.
 */
export function tell(out: string | Uint8Array): Promise<boolean> {
  return new Promise((resolve, reject) => {
    process.stdout.write(out, (cause: NodeJS.ErrnoException | null | undefined) => {
      if (cause === undefined || cause === null) resolve(true)
      else if (cause.code === 'EPIPE') resolve(false)
      else reject(new Unwritable(`cannot write the answer: ${cause.message}`, { cause }))
    })
  })
}

/**
 * What cannot be written must not end the process with an exception: of an answer, whoever writes
 * it hears by itself; and a complaint that nobody reads is no reason for another one.
 */
export function outliveReaders(): void {
  process.stdout.on('error', () => {})
  process.stderr.on('error', () => {})
}
