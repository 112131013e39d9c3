import { type ChildProcess, spawn } from 'node:child_process'
import { createWriteStream } from 'node:fs'
import process from 'node:process'
import { fileURLToPath } from 'node:url'

const MEMBER_SCRIPT = fileURLToPath(new URL('dev-member.js', import.meta.url))
/** This much of the node's standard error is kept for `lastError`. */
const TAIL_CHARACTERS = 4_096

export interface DevNode {
  /** Starts at 1. */
  readonly number: number
  readonly data: string
  /** A multiaddr. */
  readonly listen: string
  /** `HOST:PORT`, or `off`. */
  readonly http: string
  /** `HOST:PORT`, or `off`. */
  readonly redis: string
  readonly allowOrigins: readonly string[]
}

/** An additional node of `keymesh dev`: a `keymesh start` process that logs to a file. */
export class DevProcess {
  readonly node: DevNode
  /** Resolves with the exit code, the signal name or the message of a spawn error. */
  readonly exited: Promise<number | string>
  readonly #child: ChildProcess
  #tail = ''

  /** Spawns the process, which waits for `start`. */
  constructor(node: DevNode, nodes: readonly DevNode[], warmsUp: boolean) {
    this.node = node
    const args = [MEMBER_SCRIPT, 'start', ...startArguments(node, nodes), '--start-timeout', '0s']
    // Drop the KEYMESH_* variables, which are meant only for the first node.
    const own = Object.entries(process.env).filter(([name]) => !name.startsWith('KEYMESH_'))
    this.#child = spawn(process.execPath, args, {
      stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
      env: { ...Object.fromEntries(own), KEYMESH_WARM_UP: warmsUp ? 'on' : 'off' }
    })
    this.exited = new Promise((resolve) => {
      this.#child.once('error', ({ message }) => resolve(message))
      this.#child.once('close', (code, signal) => resolve(code ?? signal ?? 'unknown'))
    })
  }

  get pid(): number {
    return this.#child.pid ?? 0
  }

  /** The last `keymesh: …` message that the process printed. */
  get lastError(): string | undefined {
    return this.#tail
      .match(/^keymesh: .*$/gm)
      ?.at(-1)
      ?.slice('keymesh: '.length)
  }

  /** Resolves when the node is ready or has exited. The parent of its data directory must exist. */
  async start(): Promise<void> {
    const { stdout, stderr } = this.#child
    stderr?.pipe(createWriteStream(logFileOf(this.node)))
    stderr?.on('data', (chunk: Buffer) => {
      this.#tail = (this.#tail + chunk.toString()).slice(-TAIL_CHARACTERS)
    })
    const ready = new Promise<void>((resolve) => stdout?.once('data', () => resolve()))
    this.#child.send('begin', () => {
      // Ignore the error: sending fails only if the process has exited, and `exited` reports that.
    })
    await Promise.race([ready, this.exited])
  }

  async stop(): Promise<void> {
    this.#child.kill('SIGTERM')
    await this.exited
  }
}

export const logFileOf = ({ data }: DevNode): string => `${data}.log`

export function seedsOf(nodes: readonly DevNode[], number = 0): readonly string[] {
  return nodes.filter((node) => node.number !== number).map(({ listen }) => listen)
}

export function startArguments(node: DevNode, nodes: readonly DevNode[]): readonly string[] {
  const { number, data, listen, http, redis } = node
  const own = ['--data', data, '--listen', listen, '--http', http, '--redis', redis]
  const origins = node.allowOrigins.flatMap((origin) => ['--allow-origin', origin])
  return [...own, ...origins, ...seedsOf(nodes, number).flatMap((seed) => ['--seed', seed])]
}
