import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, existsSync, mkdirSync, openSync, readFileSync } from 'node:fs'
import { dirname } from 'node:path'
import process from 'node:process'
import { setTimeout as wait } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'

/** A test may choose another Node.js. */
const NODE = process.env.TEST_NODE ?? process.execPath
const MEMBER = fileURLToPath(new URL('./member.ts', import.meta.url))
const POLL_MS = 25

/** The exit code of a process, or the name of the signal that terminated it. */
export type ExitStatus = number | string

export interface NodeProcessOptions {
  /** Added to the environment of this process. */
  readonly environment?: Readonly<Record<string, string>>
  /** A command prefix that executes the node, for example `ip netns exec NAME`. */
  readonly launcher?: readonly string[]
}

/** A `keymesh start` process that logs to a file. */
export class NodeProcess {
  readonly args: readonly string[]
  readonly logFile: string
  readonly #child: ChildProcess
  readonly #logOffset: number
  #stdout = ''
  #exitStatus: ExitStatus | undefined

  /** The node stops when this process exits. */
  constructor(args: readonly string[], logFile: string, options: NodeProcessOptions = {}) {
    this.args = args
    this.logFile = logFile
    mkdirSync(dirname(logFile), { recursive: true })
    this.#logOffset = existsSync(logFile) ? readFileSync(logFile).length : 0
    const log = openSync(logFile, 'a')
    const { environment = {}, launcher = [] } = options
    const argv = [...launcher, NODE, '--no-warnings', MEMBER, 'start', ...args]
    this.#child = spawn(argv[0] as string, argv.slice(1), {
      stdio: ['ignore', 'pipe', log, 'ipc'],
      // Tests and benchmarks should not share the CPU with a warm-up that they did not ask for.
      env: { KEYMESH_WARM_UP: 'off', ...process.env, ...environment }
    })
    closeSync(log)
    this.#child.stdout?.on('data', (chunk: Buffer) => {
      this.#stdout += chunk.toString()
    })
    this.#child.on('exit', (code, signal) => {
      this.#exitStatus = code ?? signal ?? 'lost'
    })
  }

  get pid(): number {
    return this.#child.pid ?? 0
  }

  /** Undefined while the node is running. */
  get exitStatus(): ExitStatus | undefined {
    return this.#exitStatus
  }

  /** The standard error output of this process, without earlier lines of the same file. */
  get log(): string {
    return readFileSync(this.logFile).subarray(this.#logOffset).toString()
  }

  /** Waits until the node listens and returns its libp2p address, or its Redis or S3 URL. */
  listening(protocol: 'p2p' | 'redis' | 's3' = 'p2p'): Promise<string> {
    return this.#waitFor('start listening', () => {
      for (const line of this.log.split('\n')) {
        if (!line.includes('"msg":"listening"')) continue
        return (JSON.parse(line) as Record<string, string>)[protocol]
      }
      return undefined
    })
  }

  /** Waits for the `ready:` line and returns the node's HTTP URL. */
  ready(withinMs: number): Promise<string> {
    return this.#waitFor(
      'become ready',
      () => /^ready: http=(\S+) p2p=\S+$/m.exec(this.#stdout)?.[1],
      withinMs
    )
  }

  kill(signal: NodeJS.Signals): void {
    if (this.#exitStatus === undefined) this.#child.kill(signal)
  }

  async exited(): Promise<ExitStatus> {
    if (this.#exitStatus === undefined) await once(this.#child, 'exit')
    return this.#exitStatus as ExitStatus
  }

  async #waitFor<T>(action: string, poll: () => T | undefined, withinMs = 30_000): Promise<T> {
    const end = performance.now() + withinMs
    for (;;) {
      const found = poll()
      if (found !== undefined) return found
      if (this.#exitStatus !== undefined) throw new NodeExitError(this.#exitStatus, this.log)
      if (performance.now() >= end) {
        throw new Error(`the node did not ${action} within ${withinMs} ms\n${this.log}`)
      }
      await wait(POLL_MS)
    }
  }
}

/** A node exited while it was expected to start. */
export class NodeExitError extends Error {
  override readonly name = 'NodeEnded'
  readonly exitStatus: ExitStatus
  readonly log: string

  constructor(exitStatus: ExitStatus, log: string) {
    super(lastPlainLine(log) ?? `a node exited with ${exitStatus}:\n${log}`)
    this.exitStatus = exitStatus
    this.log = log
  }
}

/** The command prints its error message as plain text among the JSON log lines. */
function lastPlainLine(log: string): string | undefined {
  return log
    .split('\n')
    .filter((line) => line.startsWith('keymesh: '))
    .at(-1)
}

interface ClusterResponse {
  readonly partitions: readonly { readonly leader: string | null }[]
}

/** Waits until the node at `url` knows a leader of every partition, unless it requires a token. */
export async function waitForLeaders(url: string, withinMs: number): Promise<void> {
  const end = performance.now() + withinMs
  for (;;) {
    const response = await fetch(`${url}/v1/cluster`)
    if (response.status === 401) return
    const body = response.ok ? ((await response.json()) as ClusterResponse) : undefined
    if (body?.partitions.every(({ leader }) => leader !== null)) return
    if (performance.now() >= end) {
      throw new Error(`not every partition has a leader after ${withinMs} ms`)
    }
    await wait(POLL_MS)
  }
}
