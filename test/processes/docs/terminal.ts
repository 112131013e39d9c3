import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import process from 'node:process'
import { expect } from 'vitest'
import { type Example, outputPattern, parseCommands } from '../../docs/examples.ts'
import { WAITING_NOTICE } from '../../support/processes/command.ts'
import { READY_MS_MAX } from '../../support/processes/harness.ts'

/** Commands that run until they are stopped. */
const ENDLESS = /^(keymesh (start|dev|watch|changes|standby follow)|curl -N|esbuild)\b/
/** These would rebuild or test the checkout. test/tidy/docs.slow.test.ts checks their scripts. */
const NPM = /^(\w+=\S+ )*npm /

type Strings = Readonly<Record<string, string>>

interface Job {
  readonly child: ChildProcess
  readonly closed: Promise<unknown>
  /** Standard output and standard error. */
  output: string
}

/** A command that uses two clusters may wait for both. */
const withoutNotices = ({ output }: Job): string => output.split(WAITING_NOTICE).join('')

/** Replaces the addresses and paths of the manual with those of the test. */
export function substitute(text: string, replacements: Strings): string {
  const result = Object.entries(replacements).reduce(
    (current, [from, to]) => current.replaceAll(from, to),
    text
  )
  expect(result, 'an example would use an address or path that the test does not own').not.toMatch(
    /[:/][78][12]0\d\b|\/var\/lib|\b0\.0\.0\.0|connect\((?!\{ seeds)/
  )
  return result
}

/** Runs the shell commands of the manual in a temporary directory. */
export class Terminal implements AsyncDisposable {
  readonly directory = mkdtempSync(join(tmpdir(), 'keymesh-docs-'))
  readonly #replacements: Strings
  readonly #environment: Strings
  readonly #jobs: Job[] = []
  readonly #outputMsMax: number

  /** An endless command has `outputMsMax` to print what is expected of it. */
  constructor(replacements: Strings, environment: Strings, outputMsMax = READY_MS_MAX) {
    this.#outputMsMax = outputMsMax
    const bin = join(this.directory, 'bin')
    mkdirSync(bin)
    symlinkSync(resolve('bin/keymesh.js'), join(bin, 'keymesh'))
    // On a real terminal, curl shows no progress meter either.
    writeFileSync(join(this.directory, '.curlrc'), 'silent\nshow-error\n')
    writeFileSync(join(this.directory, '.variables'), '')
    const path = [bin, dirname(process.execPath), process.env.PATH].join(':')
    this.#replacements = { 'npx keymesh': 'keymesh', ...replacements }
    this.#environment = { PATH: path, HOME: this.directory, ...environment }
  }

  /** The output of the latest command so far. */
  get output(): string {
    return this.#jobs.at(-1)?.output ?? ''
  }

  /** Checks the exit code and output of each command. Endless commands are left running. */
  async runExample(example: Example): Promise<void> {
    for (const { line, output } of parseCommands(example)) {
      if (NPM.test(line)) continue
      await this.run(line, output === undefined ? /^/ : outputPattern(output))
    }
  }

  async run(line: string, output = /^/): Promise<void> {
    const command = substitute(line, this.#replacements)
    if (ENDLESS.test(command)) {
      const job = this.#spawn(`. ./.variables\nexec ${command}`)
      await expect
        .poll(() => withoutNotices(job), { message: line, timeout: this.#outputMsMax })
        .toMatch(output)
      return
    }
    // The file carries shell variables over to the next command.
    const job = this.#spawn(`set -aeo pipefail; . ./.variables
      trap 'export -p > ~/.variables' EXIT\n${command}`)
    await job.closed
    // An endless command that has failed, such as a node, is often the cause.
    const failed = this.#jobs.filter((one) => one === job || one.child.exitCode)
    expect(job.child.exitCode, [line, ...failed.map((one) => one.output)].join('\n')).toBe(0)
    expect(withoutNotices(job), line).toMatch(output)
  }

  /** Stops the commands that are still running. */
  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    for (const { child } of this.#jobs) child.kill(signal)
    await Promise.all(this.#jobs.map(({ closed }) => closed))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop()
    rmSync(this.directory, { recursive: true, force: true })
  }

  #spawn(script: string): Job {
    const child = spawn('bash', ['-c', `exec 2>&1\n${script}`], {
      cwd: this.directory,
      env: this.#environment,
      stdio: ['ignore', 'pipe', 'ignore']
    })
    const job = { child, closed: once(child, 'close'), output: '' }
    child.stdout.setEncoding('utf8').on('data', (text: string) => {
      job.output += text
    })
    this.#jobs.push(job)
    return job
  }
}
