import { fork } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as wait } from 'node:timers/promises'
import type { KeyMesh } from 'keymesh'
import { UserError } from '../../cluster/arguments.ts'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import { manageChild, type Sandbox } from '../../cluster/sandbox.ts'
import { openClient, startRestartable } from '../rig/keymesh.ts'
import { type KeySet, storeKeys } from '../rig/stored-keys.ts'
import type { BystanderReport } from './bystander.ts'

export const PARTITIONS = 64
const WAIT_MS_MAX = 300_000

export type Client = KeyMesh<Uint8Array>

export interface Row {
  readonly event: string
  readonly result: string
  /** What another client saw, and the longest delay of any node's event loop. */
  readonly effect?: BystanderReport & { readonly loopMs: number }
}

/** Three nodes, on which an experiment measures how events affect another client. */
export class Testbed {
  readonly cluster: ProcessCluster
  readonly #sandbox: Sandbox
  readonly #clients: Client[] = []
  #takeReport: (() => Promise<BystanderReport>) | undefined
  #stopBystander = (): void => {}

  private constructor(sandbox: Sandbox, cluster: ProcessCluster) {
    this.#sandbox = sandbox
    this.cluster = cluster
  }

  static async form(sandbox: Sandbox, name: string): Promise<Testbed> {
    const shape = { nodes: 3, partitions: PARTITIONS }
    return new Testbed(sandbox, await startRestartable(sandbox, name, shape))
  }

  /** The client is closed by `stop`. */
  async connect(): Promise<Client> {
    const client = await openClient(this.cluster.seeds)
    this.#clients.push(client)
    return client
  }

  /** Stops the nodes, writes the keys into their stores, and starts them again. */
  async store(keys: Omit<KeySet, 'partitions'>): Promise<void> {
    await this.cluster.stop()
    await storeKeys(this.cluster.directories, { ...keys, partitions: PARTITIONS })
    await this.cluster.restartExited()
    await this.cluster.waitUntilBalanced(0)
  }

  /** Starts the other client, unless it is running, and returns its report since the last call. */
  async report(): Promise<BystanderReport> {
    if (this.#takeReport === undefined) {
      const args = [String(PARTITIONS), ...this.cluster.seeds]
      const child = fork(new URL('./bystander.ts', import.meta.url), args)
      this.#sandbox.add(manageChild(child))
      this.#stopBystander = () => child.disconnect()
      this.#takeReport = async () => {
        child.send('report')
        return (await once(child, 'message'))[0]
      }
      await once(child, 'message')
    }
    return await this.#takeReport()
  }

  /** `run` returns a description of its result. */
  async measure(event: string, run: () => Promise<string>): Promise<Row> {
    // A node measures the delay of its event loop from one scrape to the next.
    const loopDelays = (): Promise<number[]> => this.metric('nodejs_eventloop_lag_max_seconds')
    await this.report()
    await loopDelays()
    await this.report()
    const result = await run()
    const report = await this.report()
    return {
      event,
      result,
      effect: { ...report, loopMs: 1_000 * Math.max(...(await loopDelays())) }
    }
  }

  /** The value of a metric on each node. */
  metric(name: string): Promise<number[]> {
    const read = async (url: string): Promise<number> => {
      const text = await (await fetch(`${url}/metrics`)).text()
      return Number(new RegExp(`^${name} (\\S+)`, 'm').exec(text)?.[1])
    }
    return Promise.all(this.cluster.urls.map(read))
  }

  async stop(): Promise<void> {
    this.#stopBystander()
    await Promise.all(this.#clients.map((client) => client.close()))
    await this.cluster.stop()
  }
}

export async function until(description: string, holds: () => Promise<boolean>): Promise<void> {
  const deadline = performance.now() + WAIT_MS_MAX
  while (!(await holds())) {
    if (performance.now() > deadline) throw new UserError(`timed out waiting until ${description}`)
    await wait(200)
  }
}

/** Returns the duration of `run` as text. */
export async function timed(run: () => Promise<unknown>): Promise<string> {
  const began = performance.now()
  await run()
  return `${((performance.now() - began) / 1_000).toFixed(1)} s`
}
