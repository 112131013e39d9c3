import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import process from 'node:process'
import { Refused } from './refused.ts'

/** A process or a group of processes. */
export interface Started {
  kill(signal: NodeJS.Signals): void
  /** Resolves immediately if the process has already exited. */
  ended(): Promise<unknown>
}

/** Time between SIGTERM and SIGKILL. */
const STOP_MS_MAX = 15_000

/** Owns the processes and the temporary directory of one run, and cleans up both on disposal. */
export class Stage implements AsyncDisposable {
  readonly directory: string
  readonly #started: Started[] = []
  #disposing: Promise<void> | undefined
  #isKept = false

  constructor(parent = tmpdir()) {
    mkdirSync(parent, { recursive: true })
    this.directory = mkdtempSync(join(parent, 'keymesh-stage-'))
  }

  get isEnding(): boolean {
    return this.#disposing !== undefined
  }

  add<T extends Started>(started: T): T {
    this.#started.push(started)
    if (this.isEnding) started.kill('SIGKILL')
    return started
  }

  /** Preserves the directory for debugging. */
  keep(): void {
    this.#isKept = true
  }

  /** Cleans up synchronously, for use in an `exit` handler. */
  abandon(): void {
    this.#killAll()
    this.#remove()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#disposing ??= this.#dispose()
    await this.#disposing
  }

  async #dispose(): Promise<void> {
    for (const started of this.#started) started.kill('SIGTERM')
    const force = setTimeout(() => this.#killAll(), STOP_MS_MAX)
    await Promise.all(this.#started.map((started) => started.ended()))
    clearTimeout(force)
    this.#remove()
  }

  #killAll(): void {
    for (const started of this.#started) started.kill('SIGKILL')
  }

  #remove(): void {
    if (this.#isKept) return
    // A process that was just killed may still create a file, so the removal is retried.
    rmSync(this.directory, { recursive: true, force: true, maxRetries: 10, retryDelay: 50 })
  }
}

export function startedChild(child: ChildProcess): Started {
  const isOver = (): boolean => child.exitCode !== null || child.signalCode !== null
  return {
    kill: (signal) => {
      if (!isOver()) child.kill(signal)
    },
    ended: async () => {
      if (!isOver() && child.pid !== undefined) await once(child, 'exit')
    }
  }
}

/**
 * Runs `main` in a sandbox, cleans up and exits. The exit code is the result of `main`, 1 if `main`
 * throws, or 130 after Ctrl-C.
 */
export async function perform(
  play: (stage: Stage) => Promise<number>,
  parent?: string
): Promise<void> {
  const stage = new Stage(parent)
  let interrupted = false
  const interrupt = (): void => {
    interrupted = true
    void stage[Symbol.asyncDispose]().then(() => process.exit(130))
  }
  process.on('SIGINT', interrupt)
  process.on('SIGTERM', interrupt)
  process.once('exit', () => stage.abandon())
  try {
    process.exitCode = await play(stage)
  } catch (error) {
    process.exitCode = 1
    // After an interrupt, errors are the expected result of stopping the processes.
    if (!interrupted) console.error(error instanceof Refused ? error.message : error)
  } finally {
    await stage[Symbol.asyncDispose]()
  }
  process.exit(interrupted ? 130 : process.exitCode)
}
