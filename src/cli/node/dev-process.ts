import { type ChildProcess, spawn } from 'node:child_process'
import { createWriteStream } from 'node:fs'
import process from 'node:process'
import { fileURLToPath } from 'node:url'

const MEMBER_SCRIPT = fileURLToPath(new URL('dev-member.js', import.meta.url))
/** Of its log, to find its last line for people in. */
const TAIL_CHARACTERS = 4_096

/** Where a node of `keymesh dev` keeps its data and listens. */
export interface DevNode {
  /** From 1. */
  readonly number: number
  readonly data: string
  /** A multiaddr. */
  readonly listen: string
  /** `HOST:PORT`, or `off`. */
  readonly http: string
}

/** A further node of `keymesh dev`: a process of `keymesh start`, its log in a file. */
export class DevProcess {
  readonly node: DevNode
  /** Resolves with its exit code or signal. */
  readonly exited: Promise<number | string>
  readonly #child: ChildProcess
  #tail = ''

  /** `nodes`: all of the cluster. It loads, and waits for `begin`. */
  constructor(node: DevNode, nodes: readonly DevNode[]) {
    this.node = node
    const args = [MEMBER_SCRIPT, 'start', ...startArguments(node, nodes), '--start-timeout', '0s']
    // What is set for the command that started it is not meant for this one.
    const own = Object.entries(process.env).filter(([name]) => !name.startsWith('KEYMESH_'))
    this.#child = spawn(process.execPath, args, {
      stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
      env: Object.fromEntries(own)
    })
    this.exited = new Promise((resolve) => {
      this.#child.once('error', ({ message }) => resolve(message))
      this.#child.once('close', (code, signal) => resolve(code ?? signal ?? 'unknown'))
    })
  }

  get pid(): number {
    return this.#child.pid ?? 0
  }

  /** Why it ended, if it said so. */
  get lastError(): string | undefined {
    return this.#tail
      .match(/^keymesh: .*$/gm)
      ?.at(-1)
      ?.slice('keymesh: '.length)
  }

  /** Requires: the directory above its data exists. Resolves once it serves, or has ended. */
  async start(): Promise<void> {
    const { stdout, stderr } = this.#child
    stderr?.pipe(createWriteStream(logFileOf(this.node)))
    stderr?.on('data', (chunk: Buffer) => {
      this.#tail = (this.#tail + chunk.toString()).slice(-TAIL_CHARACTERS)
    })
    const ready = new Promise<void>((resolve) => stdout?.once('data', () => resolve()))
    this.#child.send('begin', () => {
      // One that has ended already does not hear it: see `ended`.
    })
    await Promise.race([ready, this.exited])
  }

  async stop(): Promise<void> {
    this.#child.kill('SIGTERM')
    await this.exited
  }
}

export const logFileOf = ({ data }: DevNode): string => `${data}.log`

/** Of all nodes but the one with this number. */
export function seedsOf(nodes: readonly DevNode[], number = 0): readonly string[] {
  return nodes.filter((node) => node.number !== number).map(({ listen }) => listen)
}

/** What `keymesh start` needs to run `node` beside the others of `nodes`. */
export function startArguments(node: DevNode, nodes: readonly DevNode[]): readonly string[] {
  const { number, data, listen, http } = node
  const own = ['--data', data, '--listen', listen, '--http', http]
  return [...own, ...seedsOf(nodes, number).flatMap((seed) => ['--seed', seed])]
}
