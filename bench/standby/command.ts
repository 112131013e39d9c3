import { type ChildProcess, spawn } from 'node:child_process'
import process from 'node:process'
import { createInterface, type Interface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { UserError } from '../../cluster/arguments.ts'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import { manageChild, type Sandbox } from '../../cluster/sandbox.ts'
import { CURRENT_BUILD } from '../rig/keymesh.ts'
import { peakMiB } from '../rig/peak-memory.ts'
import type { Link } from './link.ts'

/** A running `keymesh` command. All that it prints goes to standard error. */
export class Command {
  /** Those of its standard output. */
  readonly lines: Interface
  readonly #name: string
  readonly #child: ChildProcess

  constructor(sandbox: Sandbox, { seeds }: ProcessCluster, args: readonly string[], link: Link) {
    this.#name = `keymesh ${args.slice(0, 2).join(' ')}`
    const argv = [...link.execArgv, fileURLToPath(CURRENT_BUILD.program), ...args]
    const child = spawn(process.execPath, argv, {
      env: { ...process.env, KEYMESH_SEED: seeds.join() },
      stdio: ['ignore', 'pipe', 'inherit']
    })
    this.#child = child
    this.lines = createInterface(child.stdout).on('line', (line) => console.error(line))
    sandbox.add(manageChild(child))
  }

  /** Throws if it has ended. */
  checkRunning(): void {
    const status = this.#child.exitCode ?? this.#child.signalCode
    if (status !== null) throw new UserError(`${this.#name} exited with ${status}`)
  }

  async succeeded(): Promise<void> {
    await manageChild(this.#child).exited()
    if (this.#child.exitCode !== 0) this.checkRunning()
  }

  /** Returns its peak memory in MiB. */
  async stop(): Promise<number> {
    this.checkRunning()
    const peak = peakMiB(this.#child.pid)
    this.#child.kill('SIGTERM')
    await manageChild(this.#child).exited()
    return peak
  }
}
