import { spawn } from 'node:child_process'
import { once } from 'node:events'
import process from 'node:process'
import { createInterface } from 'node:readline'
import { onTestFinished } from 'vitest'

/** A child process that is killed when the test ends. */
export class Program {
  readonly #child
  readonly #closed: Promise<unknown>
  readonly #lines: AsyncIterator<string>
  #errors = ''

  constructor(
    [command = '', ...args]: readonly string[],
    environment: Record<string, string> = {}
  ) {
    this.#child = spawn(command, args, {
      cwd: import.meta.dirname,
      env: { ...process.env, ...environment }
    })
    this.#closed = once(this.#child, 'close')
    this.#lines = createInterface(this.#child.stdout)[Symbol.asyncIterator]()
    this.#child.stderr.on('data', (chunk: Buffer) => {
      this.#errors += chunk
    })
    onTestFinished(async ({ task }) => {
      await this.kill()
      if (task.result?.state === 'fail') console.error(`${command}:\n${this.#errors.slice(-2_000)}`)
    })
  }

  async readLine(): Promise<string> {
    const { done, value } = await this.#lines.next()
    if (done) throw new Error(`the program has exited:\n${this.#errors}`)
    return value
  }

  /** Sends a line, and throws unless the program answers `ok`. */
  async call(line: string): Promise<void> {
    this.#child.stdin.write(`${line}\n`)
    const answer = await this.readLine()
    if (answer !== 'ok') throw new Error(answer)
  }

  async kill(): Promise<void> {
    this.#child.kill('SIGKILL')
    await this.#closed
  }
}
