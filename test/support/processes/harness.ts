import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import process from 'node:process'
import { NodeProcess, type NodeProcessOptions } from '../../../cluster/nodes.ts'
import { type ClusterOptions, ProcessCluster } from '../../../cluster/process-cluster.ts'

/** Half of the test timeout, because a busy machine starts processes slowly. */
export const READY_MS_MAX = 60_000

/** Keeps the developer's KEYMESH_ variables from configuring test nodes. */
const NO_SETTINGS = {
  ...Object.fromEntries(
    Object.keys(process.env)
      .filter((name) => name.startsWith('KEYMESH_'))
      .map((name) => [name, ''])
  ),
  KEYMESH_WARM_UP: 'off'
}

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
    const environment = { ...NO_SETTINGS, ...options.environment }
    return this.add(new NodeProcess(args, log, { ...options, environment }))
  }

  /** Returns a cluster that has not started yet. Its nodes are named `node-1`, `node-2`, … */
  cluster(options: ClusterOptions): ProcessCluster {
    const environment = { ...NO_SETTINGS, ...options.environment }
    return new ProcessCluster(this, { ...options, environment })
  }

  add(node: NodeProcess): NodeProcess {
    this.#nodes.push(node)
    return node
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const node of this.#nodes) node.kill('SIGKILL')
    await Promise.all(this.#nodes.map((node) => node.exited()))
    rmSync(this.directory, { recursive: true, force: true })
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

export async function metric(url: string | undefined, name: string): Promise<number> {
  const text = await (await fetch(`${url}/metrics`)).text()
  return Number(new RegExp(`^${name} (\\S+)`, 'm').exec(text)?.[1])
}

async function readResponse(request: Promise<Response>): Promise<TextResponse> {
  const response = await request
  return { status: response.status, text: await response.text() }
}
