import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import process from 'node:process'
import { UserError } from './arguments.ts'

/** A process or a group of processes. */
export interface ManagedProcess {
  kill(signal: NodeJS.Signals): void
  /** Resolves immediately if the process has already exited. */
  exited(): Promise<unknown>
}

/** Time between SIGTERM and SIGKILL. */
const STOP_MS_MAX = 15_000

/** Owns the processes and the temporary directory of one run, and cleans up both on disposal. */
export class Sandbox implements AsyncDisposable {
  readonly directory: string
  readonly #processes: ManagedProcess[] = []
  #disposing: Promise<void> | undefined
  #isKept = false

  constructor(parent = tmpdir()) {
    mkdirSync(parent, { recursive: true })
    this.directory = mkdtempSync(join(parent, 'keymesh-stage-'))
  }

  get isDisposing(): boolean {
    return this.#disposing !== undefined
  }

  add<T extends ManagedProcess>(child: T): T {
    this.#processes.push(child)
    if (this.isDisposing) child.kill('SIGKILL')
    return child
  }

  /** Preserves the directory for debugging. */
  keep(): void {
    this.#isKept = true
  }

  /** Cleans up synchronously, for use in an `exit` handler. */
  disposeSync(): void {
    this.#killAll()
    this.#remove()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#disposing ??= this.#dispose()
    await this.#disposing
  }

  async #dispose(): Promise<void> {
    for (const child of this.#processes) child.kill('SIGTERM')
    const force = setTimeout(() => this.#killAll(), STOP_MS_MAX)
    await Promise.all(this.#processes.map((child) => child.exited()))
    clearTimeout(force)
    this.#remove()
  }

  #killAll(): void {
    for (const child of this.#processes) child.kill('SIGKILL')
  }

  #remove(): void {
    if (this.#isKept) return
    // A process that was just killed may still create a file, so the removal is retried.
    rmSync(this.directory, { recursive: true, force: true, maxRetries: 10, retryDelay: 50 })
  }
}

export function manageChild(child: ChildProcess): ManagedProcess {
  const hasExited = (): boolean => child.exitCode !== null || child.signalCode !== null
  return {
    kill: (signal) => {
      if (!hasExited()) child.kill(signal)
    },
    exited: async () => {
      if (!hasExited() && child.pid !== undefined) await once(child, 'exit')
    }
  }
}

/**
 * Runs `main` in a sandbox, cleans up and exits. The exit code is the result of `main`, 1 if `main`
 * throws, or 130 after Ctrl-C.
 */
export async function runInSandbox(
  main: (sandbox: Sandbox) => Promise<number>,
  parent?: string
): Promise<void> {
  const sandbox = new Sandbox(parent)
  let interrupted = false
  const interrupt = (): void => {
    interrupted = true
    void sandbox[Symbol.asyncDispose]().then(() => process.exit(130))
  }
  process.on('SIGINT', interrupt)
  process.on('SIGTERM', interrupt)
  process.once('exit', () => sandbox.disposeSync())
  try {
    process.exitCode = await main(sandbox)
  } catch (error) {
    process.exitCode = 1
    // After an interrupt, errors are the expected result of stopping the processes.
    if (!interrupted) console.error(error instanceof UserError ? error.message : error)
  } finally {
    await sandbox[Symbol.asyncDispose]()
  }
  process.exit(interrupted ? 130 : process.exitCode)
}
