import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import process from 'node:process'
import { fileURLToPath } from 'node:url'
import type { KeyMesh } from 'keymesh'
import { UserError } from '../../cluster/arguments.ts'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import { manageChild, type Sandbox } from '../../cluster/sandbox.ts'
import { CURRENT_BUILD, clientModule, startKeyMesh } from '../rig/keymesh.ts'
import { keyOf, writeRecords } from './records.ts'

export interface StoreShape {
  readonly nodes: number
  readonly partitions: number
  readonly keys: number
  /** How many of the keys are below SHOP. No call selects the others. */
  readonly shopKeys: number
}

export const SHOP = 'shop/'
const LOADER = fileURLToPath(new URL('loader.ts', import.meta.url))

/** A cluster with its records, and the three ways to call it. Methods reject if a call fails. */
export class Store implements AsyncDisposable {
  readonly kv: KeyMesh
  readonly shape: StoreShape
  /** A cursor of the history, which some rows return to. */
  moment = ''
  readonly #sandbox: Sandbox
  readonly #clusters: [source: ProcessCluster, target?: ProcessCluster]
  readonly #name: string
  #keysDrawn = 0

  /** The records of SHOP are only written to the file `input`. */
  static async start(sandbox: Sandbox, name: string, shape: StoreShape): Promise<Store> {
    const cluster = await startKeyMesh(sandbox, shape.nodes, shape.partitions, { name })
    const kv = await (await clientModule()).connect({ seeds: cluster.seeds, timeout: 60_000 })
    const store = new Store(sandbox, name, shape, { cluster, kv })
    if (shape.keys > shape.shopKeys) {
      await writeRecords(store.file('input'), 'other-shop/', shape.keys - shape.shopKeys)
      await store.load()
    }
    await writeRecords(store.file('input'), SHOP, shape.shopKeys)
    return store
  }

  private constructor(
    sandbox: Sandbox,
    name: string,
    shape: StoreShape,
    { cluster, kv }: { readonly cluster: ProcessCluster; readonly kv: KeyMesh }
  ) {
    this.#sandbox = sandbox
    this.#name = name
    this.shape = shape
    this.#clusters = [cluster]
    this.kv = kv
  }

  get pids(): number[] {
    return this.#clusters.flatMap((cluster) => cluster?.pids ?? [])
  }

  /** The seeds of the cluster that `startTarget` has started. */
  get target(): string {
    return this.#clusters[1]?.seeds.join() ?? ''
  }

  /** Starts a second, empty cluster, unless it is running. */
  async startTarget(): Promise<void> {
    const { nodes, partitions } = this.shape
    const name = `${this.#name}-target`
    this.#clusters[1] ??= await startKeyMesh(this.#sandbox, nodes, partitions, { name })
  }

  file(name: string): string {
    return join(this.#sandbox.directory, this.#name, name)
  }

  /** Returns the keys of SHOP one after another, so that few are in a cache. */
  key(): string {
    return SHOP + keyOf(this.#keysDrawn++ % this.shape.shopKeys)
  }

  keys(count: number): string[] {
    return Array.from({ length: count }, () => this.key())
  }

  /** Resolves with the response, whose body must be read. */
  async request(method: string, path: string, body?: unknown): Promise<Response> {
    const url = this.#clusters[0].urls[0] + path
    const content = { body: JSON.stringify(body), headers: { 'content-type': 'application/json' } }
    const response = await fetch(url, { method, ...(body !== undefined && content) })
    if (response.ok) return response
    throw new UserError(`${method} ${path} answered ${response.status}: ${await response.text()}`)
  }

  async http(method: string, path: string, body?: unknown): Promise<string> {
    return await (await this.request(method, path, body)).text()
  }

  command(...args: readonly string[]): Promise<void> {
    return this.#run([fileURLToPath(CURRENT_BUILD.program), ...args])
  }

  load(): Promise<void> {
    return this.#run([LOADER, this.file('input')])
  }

  async #run(args: readonly string[]): Promise<void> {
    const env = { ...process.env, KEYMESH_SEED: this.#clusters[0].seeds.join() }
    const child = spawn(process.execPath, args, { env, stdio: ['ignore', 'ignore', 'pipe'] })
    this.#sandbox.add(manageChild(child))
    const [messages, [code]] = await Promise.all([child.stderr.toArray(), once(child, 'exit')])
    if (code !== 0)
      throw new UserError(`${args.join(' ')} exited with ${code}:\n${messages.join('')}`)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.kv.close()
    await Promise.all(this.#clusters.map((cluster) => cluster?.stop()))
  }
}
