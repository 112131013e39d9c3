import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import process from 'node:process'
import { NodeProcess, type NodeProcessOptions } from '../../cluster/nodes.ts'

/** Half of the test timeout, because a busy machine starts processes slowly. */
export const READY_MS_MAX = 60_000

/** Keeps the developer's KEYMESH_ variables from configuring test nodes. */
const NO_SETTINGS = Object.fromEntries(
  Object.keys(process.env)
    .filter((name) => name.startsWith('KEYMESH_'))
    .map((name) => [name, ''])
)

/** Owns the node processes and data of a test. Disposal kills the nodes and deletes the data. */
export class Stage implements AsyncDisposable {
  readonly directory: string
  readonly #started: NodeProcess[] = []

  constructor(within = tmpdir()) {
    this.directory = mkdtempSync(join(within, 'keymesh-processes-'))
  }

  /** Runs `keymesh start` on free ports, with the data directory `name`. */
  start(
    name: string,
    args: readonly string[],
    environment: Readonly<Record<string, string>> = {}
  ): NodeProcess {
    const own = ['--data', join(this.directory, name), '--listen', '/ip4/127.0.0.1/tcp/0']
    return this.run(name, [...own, '--http', '127.0.0.1:0', ...args], { environment })
  }

  /** Runs `keymesh start` with only the given arguments. */
  run(name: string, args: readonly string[], options: NodeProcessOptions = {}): NodeProcess {
    const log = join(this.directory, `${name}.log`)
    const environment = { ...NO_SETTINGS, ...options.environment }
    const node = new NodeProcess(args, log, { ...options, environment })
    this.#started.push(node)
    return node
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const node of this.#started) node.kill('SIGKILL')
    await Promise.all(this.#started.map((node) => node.ended()))
    rmSync(this.directory, { recursive: true, force: true })
  }
}

/** Node 0 bootstraps the cluster. */
export class Trio {
  readonly #stage: Stage
  readonly #args: readonly string[]
  readonly nodes: NodeProcess[] = []
  urls: string[] = []

  constructor(stage: Stage, args: readonly string[] = []) {
    this.#stage = stage
    this.#args = args
  }

  async form(partitions: number): Promise<this> {
    const forming = ['--bootstrap', '--expect', '3', '--partitions', String(partitions)]
    await this.#startAll(forming)
    return this
  }

  /** Restarts node `i` on new ports, with `seedNode` as its seed. */
  async restart(i: number, seedNode: number): Promise<void> {
    const seed = await this.#at(seedNode).listening()
    this.nodes[i] = this.#stage.start(`node-${i}`, [...this.#args, '--seed', seed])
    this.urls[i] = await this.#at(i).ready(READY_MS_MAX)
  }

  /** All three nodes must have exited. */
  async restartAll(): Promise<void> {
    await this.#startAll([])
  }

  /** Keeps a failed test from affecting the next one. */
  async mend(): Promise<void> {
    const gone = [0, 1, 2].filter((i) => this.nodes[i]?.ending !== undefined)
    if (gone.length === 3) await this.restartAll()
    else for (const i of gone) await this.restart(i, this.#alive())
  }

  async kill(i: number): Promise<void> {
    this.#at(i).kill('SIGKILL')
    await this.#at(i).ended()
  }

  async #startAll(first: readonly string[]): Promise<void> {
    this.nodes[0] = this.#stage.start('node-0', [...this.#args, ...first])
    const seed = await this.nodes[0].listening()
    for (const i of [1, 2]) {
      this.nodes[i] = this.#stage.start(`node-${i}`, [...this.#args, '--seed', seed])
    }
    this.urls = await Promise.all(this.nodes.map((node) => node.ready(READY_MS_MAX)))
  }

  #alive(): number {
    return this.nodes.findIndex(({ ending }) => ending === undefined)
  }

  #at(i: number): NodeProcess {
    return this.nodes[i] as NodeProcess
  }
}

export interface Answer {
  readonly status: number
  readonly text: string
}

export async function put(url: string, key: string, value: string): Promise<Answer> {
  return await answer(fetch(`${url}/v1/kv/${key}`, { method: 'PUT', body: value }))
}

export async function get(url: string, key: string): Promise<Answer> {
  return await answer(fetch(`${url}/v1/kv/${key}`))
}

async function answer(coming: Promise<Response>): Promise<Answer> {
  const response = await coming
  return { status: response.status, text: await response.text() }
}
