import process from 'node:process'
import { createInterface } from 'node:readline'
import { sinkFor } from './log-sink.ts'
import { escapeControls } from './table.ts'

/** Asks on the terminal. Anything but "y" or "yes" declines. */
export async function confirm(question: string, signal: AbortSignal): Promise<boolean> {
  sinkFor(2).write(`${escapeControls(question)} [y/N] `)
  const lines = createInterface({ input: process.stdin, signal })
  const { value: answer = '' } = await lines[Symbol.asyncIterator]().next()
  lines.close()
  signal.throwIfAborted()
  return /^y(es)?$/i.test(answer.trim())
}
