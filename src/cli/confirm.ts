import process from 'node:process'
import { createInterface } from 'node:readline'
import { InvalidOptions } from '../node/options.ts'
import { sinkFor } from './log-sink.ts'
import { type CommandResult, doneWith, type Invocation } from './result.ts'
import type { SettingValues } from './settings.ts'
import { escapeControls } from './table.ts'

/** Asks on the terminal. Anything but "y" or "yes" declines. */
export async function confirm(question: string, signal: AbortSignal): Promise<boolean> {
  sinkFor(2).write(`${escapeControls(question)} [y/N] `)
  const lines = createInterface({ input: process.stdin, signal })
  const { value: answer = '', done } = await lines[Symbol.asyncIterator]().next()
  lines.close()
  // Neither Ctrl-D nor Ctrl-C ends the line of the question.
  if (done) sinkFor(2).write('\n')
  signal.throwIfAborted()
  return /^y(es)?$/i.test(answer.trim())
}

/** Asks unless `--yes` is given. Rejects with InvalidOptions if it cannot ask. */
export async function confirmChanges(
  { values, signal }: Invocation,
  effect: string,
  remedy = 'add --dry-run to list the changes, or --yes to confirm'
): Promise<boolean> {
  if (values.get('yes') === true) return true
  if (process.stdin.isTTY) return await confirm(`${effect}. Continue?`, signal)
  throw new InvalidOptions(`${effect}. Nothing was changed; ${remedy}`)
}

/**
 * Whether to ask before a command that needs no `--yes` in a script. Scripts that a person starts
 * inherit the terminal, so any redirection and `--json` count as a script too.
 */
export function isInteractive(values: SettingValues): boolean {
  const isTerminal = [process.stdin, process.stdout, process.stderr].every(({ isTTY }) => isTTY)
  return isTerminal && values.get('yes') !== true && values.get('json') !== true
}

/** The result if the answer is no. */
export const DECLINED: CommandResult = doneWith({}, 'nothing was changed', false)
