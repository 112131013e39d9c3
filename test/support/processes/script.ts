import { spawn } from 'node:child_process'
import { once } from 'node:events'
import process from 'node:process'
import { text } from 'node:stream/consumers'
import { expect, onTestFinished } from 'vitest'

/** The arguments of Node.js that run tests in another instance of vitest. */
export const VITEST = ['node_modules/vitest/vitest.mjs', 'run']

interface Options {
  readonly cwd?: string
  /** Added to the variables of this process. Undefined removes one. */
  readonly env?: NodeJS.ProcessEnv
}

export interface ScriptRun {
  /** Null if a signal has ended the script. */
  readonly code: number | null
  readonly stdout: string
  readonly stderr: string
}

/** Runs Node.js with `args`. The script gets SIGTERM if the current test ends first. */
export async function runScript(args: readonly string[], options?: Options): Promise<ScriptRun> {
  const env = { ...process.env, ...options?.env }
  const child = spawn(process.execPath, ['--no-warnings', ...args], { ...options, env })
  onTestFinished(() => void child.kill('SIGTERM'))
  const [[code], stdout, stderr] = await Promise.all([
    once(child, 'close'),
    text(child.stdout),
    text(child.stderr)
  ])
  return { code, stdout, stderr }
}

/** Runs a script, expects exit code 0, and returns the standard output. */
export async function expectSuccess(args: readonly string[], options?: Options): Promise<string> {
  const { code, stdout, stderr } = await runScript(args, options)
  expect(code, stdout + stderr).toBe(0)
  return stdout
}
