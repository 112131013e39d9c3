import { existsSync, mkdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { basename, join, resolve } from 'node:path'
import process from 'node:process'
import { setTimeout as wait } from 'node:timers/promises'
import { UserError } from '../../cluster/arguments.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'

const TOGGLE_MS_MAX = 60_000
const POLL_MS = 20

/** Takes V8 CPU profiles of the main threads of running nodes. */
export class Profiler {
  /** The module that the nodes must import at their start. */
  readonly preload: string
  readonly #directory: string
  /** Tells the nodes where to write, since a signal carries no data. */
  readonly #prefixFile: string

  constructor(sandbox: Sandbox, directory: string) {
    this.#directory = resolve(directory)
    this.#prefixFile = resolve(sandbox.directory, 'profile-prefix')
    mkdirSync(directory, { recursive: true })
    const query = new URLSearchParams({ prefixFile: this.#prefixFile })
    this.preload = new URL(`profiler-preload.ts?${query}`, import.meta.url).href
  }

  /**
   * Resolves when the nodes are being profiled, since starting that blocks them for a while. The
   * result ends the profiles, and resolves when each node has written `NAME-node-N.cpuprofile`.
   */
  async start(
    name: string,
    nodes: readonly { readonly pid: number; readonly directory: string }[]
  ): Promise<() => Promise<void>> {
    const prefix = join(this.#directory, name)
    const files = nodes.map(({ directory }) => `${prefix}-${basename(directory)}.cpuprofile`)
    const toggle = async (isDone: (file: string) => boolean): Promise<void> => {
      for (const { pid } of nodes) process.kill(pid, 'SIGUSR2')
      const deadline = performance.now() + TOGGLE_MS_MAX
      while (!files.every(isDone)) {
        if (performance.now() > deadline) throw new UserError(`a node did not write ${prefix}-*`)
        await wait(POLL_MS)
      }
    }
    for (const file of files) rmSync(file, { force: true })
    writeFileSync(this.#prefixFile, prefix)
    await toggle(existsSync)
    return () => toggle((file) => statSync(file).size > 0)
  }
}
