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
export class NodeSandbox implements AsyncDisposable {
  readonly directory: string
  readonly #nodes: NodeProcess[] = []

  constructor(parent = tmpdir()) {
    this.directory = mkdtempSync(join(parent, 'keymesh-processes-'))
  }

  /** Runs `keymesh start` on free ports, with the data directory `name`. */
  start(
    name: string,
    args: readonly string[],
    environment: Readonly<Record<string, string>> = {}
  ): NodeProcess {
    const baseArgs = ['--data', join(this.directory, name), '--listen', '/ip4/127.0.0.1/tcp/0']
    return this.run(name, [...baseArgs, '--http', '127.0.0.1:0', ...args], { environment })
  }

  /** Runs `keymesh start` with only the given arguments. */
  run(name: string, args: readonly string[], options: NodeProcessOptions = {}): NodeProcess {
    const log = join(this.directory, `${name}.log`)
    const environment = { ...NO_SETTINGS, KEYMESH_WARM_UP: 'off', ...options.environment }
    const node = new NodeProcess(args, log, { ...options, environment })
    this.#nodes.push(node)
    return node
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const node of this.#nodes) node.kill('SIGKILL')
    await Promise.all(this.#nodes.map((node) => node.exited()))
    rmSync(this.directory, { recursive: true, force: true })
  }
}

/** Node 0 bootstraps the cluster. */
export class ThreeNodeCluster {
  readonly #sandbox: NodeSandbox
  readonly #args: readonly string[]
  readonly nodes: NodeProcess[] = []
  urls: string[] = []

  constructor(sandbox: NodeSandbox, args: readonly string[] = []) {
    this.#sandbox = sandbox
    this.#args = args
  }

  async bootstrap(partitions: number): Promise<this> {
    const bootstrapArgs = ['--bootstrap', '--expect', '3', '--partitions', String(partitions)]
    await this.#startAll(bootstrapArgs)
    return this
  }

  /** Restarts node `i` on new ports, with `seedNode` as its seed. */
  async restart(i: number, seedNode: number): Promise<void> {
    const seed = await this.#at(seedNode).listening()
    this.nodes[i] = this.#sandbox.start(`node-${i}`, [...this.#args, '--seed', seed])
    this.urls[i] = await this.#at(i).ready(READY_MS_MAX)
  }

  /** All three nodes must have exited. */
  async restartAll(): Promise<void> {
    await this.#startAll([])
  }

  /** Keeps a failed test from affecting the next one. */
  async restartExited(): Promise<void> {
    const exited = [0, 1, 2].filter((i) => this.nodes[i]?.exitStatus !== undefined)
    if (exited.length === 3) await this.restartAll()
    else for (const i of exited) await this.restart(i, this.#firstRunning())
  }

  async kill(i: number): Promise<void> {
    this.#at(i).kill('SIGKILL')
    await this.#at(i).exited()
  }

  async #startAll(first: readonly string[]): Promise<void> {
    this.nodes[0] = this.#sandbox.start('node-0', [...this.#args, ...first])
    const seed = await this.nodes[0].listening()
    for (const i of [1, 2]) {
      this.nodes[i] = this.#sandbox.start(`node-${i}`, [...this.#args, '--seed', seed])
    }
    this.urls = await Promise.all(this.nodes.map((node) => node.ready(READY_MS_MAX)))
  }

  #firstRunning(): number {
    return this.nodes.findIndex(({ exitStatus }) => exitStatus === undefined)
  }

  #at(i: number): NodeProcess {
    return this.nodes[i] as NodeProcess
  }
}

export interface TextResponse {
  readonly status: number
  readonly text: string
}

export async function put(url: string, key: string, value: string): Promise<TextResponse> {
  return await readResponse(fetch(`${url}/v1/kv/${key}`, { method: 'PUT', body: value }))
}

export async function get(url: string, key: string): Promise<TextResponse> {
  return await readResponse(fetch(`${url}/v1/kv/${key}`))
}

async function readResponse(request: Promise<Response>): Promise<TextResponse> {
  const response = await request
  return { status: response.status, text: await response.text() }
}
