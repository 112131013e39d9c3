import { setTimeout as pause } from 'node:timers/promises'
import { type NodeProcess, waitForLeaders } from '../../cluster/nodes.ts'
import type * as ClientModule from '../../src/client/index.ts'
import { type NodeSandbox, READY_MS_MAX } from './harness.ts'

export type Build = 'released' | 'current'

/** A three-node cluster of the released build whose nodes can be restarted with another build. */
export class RollingCluster {
  readonly #sandbox: NodeSandbox
  readonly #released: string
  readonly nodes: NodeProcess[] = []
  urls: string[] = []

  /** `released` is the path of the released `bin/keymesh.js`. */
  constructor(sandbox: NodeSandbox, released: string) {
    this.#sandbox = sandbox
    this.#released = released
  }

  async bootstrap(partitions: number): Promise<this> {
    const bootstrapArgs = ['--bootstrap', '--expect', '3', '--partitions', String(partitions)]
    this.nodes[0] = this.#start(0, 'released', bootstrapArgs)
    const seed = await this.nodes[0].listening()
    for (const i of [1, 2]) this.nodes[i] = this.#start(i, 'released', ['--seed', seed])
    this.urls = await Promise.all(this.nodes.map((node) => node.ready(READY_MS_MAX)))
    return this
  }

  async seeds(): Promise<string[]> {
    return await Promise.all(this.nodes.map((node) => node.listening()))
  }

  /** Stops node `i` as a service manager does, and starts `build` on its data. */
  async replace(i: number, build: Build): Promise<void> {
    const node = this.nodes[i] as NodeProcess
    node.kill('SIGTERM')
    const exitStatus = await node.exited()
    if (exitStatus !== 0) throw new Error(`node ${i} exited with ${exitStatus}:\n${node.log}`)
    const seeds = await Promise.all([1, 2].map((n) => this.nodes[(i + n) % 3]?.listening()))
    this.nodes[i] = this.#start(
      i,
      build,
      seeds.flatMap((seed) => ['--seed', seed ?? ''])
    )
    this.urls[i] = await (this.nodes[i] as NodeProcess).ready(READY_MS_MAX)
    await waitForLeaders(this.urls[i] as string, READY_MS_MAX)
    await this.#waitUntilAllUp()
  }

  /** Starts an additional node. */
  join(name: string, build: Build, seed: string): NodeProcess {
    return this.#start(name, build, ['--seed', seed])
  }

  #start(name: string | number, build: Build, args: readonly string[]): NodeProcess {
    const environment = build === 'released' ? { MEMBER_PROGRAM: this.#released } : {}
    return this.#sandbox.start(`node-${name}`, args, environment)
  }

  /** Waits until every node sees all nodes as up, so that the next one can be replaced. */
  async #waitUntilAllUp(): Promise<void> {
    const end = performance.now() + READY_MS_MAX
    for (const url of this.urls) {
      for (;;) {
        const answer = (await (await fetch(`${url}/v1/cluster`)).json()) as ClusterStates
        if (answer.nodes.every(({ state }) => state === 'up')) break
        if (performance.now() > end) throw new Error(`not all nodes are up: ${url}`)
        await pause(50)
      }
    }
  }
}

interface ClusterStates {
  readonly nodes: readonly { readonly state: string }[]
}

const WRITERS = 4
/** Generous, because no call may time out during an update, even on a busy machine. */
const CALL_MS_MAX = 60_000

/** Continuously runs puts, increments and transfers through a client, and records any failure. */
export class ClientLoad {
  readonly failures: unknown[] = []
  calls = 0
  slowestMs = 0
  readonly #written: string[] = []
  #transfers = 0
  readonly #kv: ClientModule.KeyMesh
  readonly #writers: Promise<void>[]
  #isDone = false

  private constructor(kv: ClientModule.KeyMesh) {
    this.#kv = kv
    this.#writers = Array.from({ length: WRITERS }, (_, writer) => this.#write(writer))
  }

  static async start(client: string, seeds: readonly string[]): Promise<ClientLoad> {
    const { connect } = (await import(client)) as typeof ClientModule
    return new ClientLoad(await connect({ seeds, timeout: CALL_MS_MAX }))
  }

  /** Waits until `count` further calls have completed. */
  async waitForCalls(count: number): Promise<void> {
    const target = this.calls + count
    while (this.calls < target) await pause(10)
  }

  async stop(): Promise<void> {
    this.#isDone = true
    await Promise.all(this.#writers)
    await this.#kv.close()
  }

  /**
   * Reads with the client in `module` and lists the values that differ from the acknowledged ones.
   */
  async lost(module: string, seeds: readonly string[]): Promise<string[]> {
    const { connect } = (await import(module)) as typeof ClientModule
    const kv = await connect({ seeds, timeout: CALL_MS_MAX })
    const lost: string[] = []
    for (const key of this.#written) {
      const value = await kv.get(key)
      if (value !== `of ${key}`) lost.push(`${key}: ${JSON.stringify(value)}`)
    }
    const sums = { from: -this.#transfers, to: this.#transfers, count: this.#written.length }
    for (const [key, sum] of Object.entries(sums)) {
      const value = await kv.get(key)
      if (value !== sum) lost.push(`${key} is ${value}; expected ${sum}`)
    }
    await kv.close()
    return lost
  }

  async #write(writer: number): Promise<void> {
    for (let i = 0; !this.#isDone; i++) {
      const key = `${writer}-${i}`
      const ok = await this.#call(() => this.#kv.put(key, `of ${key}`))
      const counted = ok && (await this.#call(() => this.#kv.increment('count')))
      if (counted) this.#written.push(key)
      const moved = await this.#call(() =>
        this.#kv.batch([
          { increment: 'from', by: -1 },
          { increment: 'to', by: 1 }
        ])
      )
      if (moved) this.#transfers++
    }
  }

  async #call(run: () => Promise<unknown>): Promise<boolean> {
    const startedAt = performance.now()
    try {
      await run()
      return true
    } catch (error) {
      this.failures.push(error)
      return false
    } finally {
      this.calls++
      this.slowestMs = Math.max(this.slowestMs, performance.now() - startedAt)
    }
  }
}
