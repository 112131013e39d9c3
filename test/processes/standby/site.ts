import { once } from 'node:events'
import { Redis } from 'ioredis'
import { expect, onTestFinished } from 'vitest'
import { peakMiB } from '../../../bench/rig/peak-memory.ts'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import { type ClusterOptions, fixedPorts } from '../../../cluster/process-cluster.ts'
import { CURSOR_KEY, type StandbyCursor } from '../../../src/base/protocol/backup/standby.ts'
import { jsonOrText } from '../../../src/client/codecs/codecs.ts'
import { openClient } from '../../../src/client/connect.ts'
import { backendOf, openKeyMesh } from '../../../src/client/keymesh.ts'
import { type RunOptions, spawnCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

export type Site = Awaited<ReturnType<typeof startSite>>

/** Starts a cluster, by default of one node, which ends with the test. */
export async function startSite(options: Partial<ClusterOptions> = {}) {
  const sandbox = new NodeSandbox()
  onTestFinished(() => sandbox[Symbol.asyncDispose]())
  const ports = await fixedPorts(options.nodes ?? 1)
  const portsOf = (node: number) => ({ ...ports(node), redis: 0 })
  const cluster = await sandbox.cluster({ nodes: 1, partitions: 8, portsOf, ...options }).start()
  // Like a tool, this client stays with its cluster in any role.
  const client = await openClient({ seeds: cluster.seeds, timeout: READY_MS_MAX }, undefined, true)
  const kv = openKeyMesh(backendOf(client.router), client.defaults, jsonOrText<unknown>())
  onTestFinished(() => kv.close())
  const seed = cluster.seeds[0] as string
  const start = (line: string, more: RunOptions = {}): Command =>
    new Command(`${line} --seed ${seed}`, more)
  async function withRedis<T>(work: (redis: Redis) => Promise<T>): Promise<T> {
    const redis = new Redis(await (cluster.nodes[0] as NodeProcess).listening('redis'))
    return await work(redis).finally(() => redis.disconnect())
  }
  return { sandbox, cluster, kv, seed, start, withRedis }
}

/** A `keymesh` command, which ends with the test at the latest. */
export class Command {
  /** Standard output and standard error. */
  output = ''
  peakMiB = 0
  readonly #child
  readonly #closed: Promise<unknown>

  constructor(line: string, options: RunOptions) {
    const child = spawnCommand(line.split(' '), options)
    this.#child = child
    this.#closed = once(child, 'close')
    for (const stream of [child.stdout, child.stderr])
      stream?.on('data', (text) => {
        this.output += text
      })
    const sampler = setInterval(() => {
      this.peakMiB = Math.max(this.peakMiB, peakMiB(child.pid))
    }, 100)
    child.on('exit', () => clearInterval(sampler))
    onTestFinished(() => this.stop('SIGKILL'))
  }

  /** Waits for a condition, and fails with the output if the command ends or is late. */
  async until(holds: () => boolean | Promise<boolean>, timeout = 4 * READY_MS_MAX): Promise<void> {
    const status = () => this.#child.exitCode ?? this.#child.signalCode
    const state = async () => status() !== null || (await holds()) || this.output
    await expect.poll(state, { timeout, interval: 200 }).toBe(true)
    expect(status(), this.output).toBeNull()
  }

  /** Returns the output. */
  async exits(code = 0): Promise<string> {
    await this.#closed
    expect(this.#child.exitCode, this.output).toBe(code)
    return this.output
  }

  async stop(signal: NodeJS.Signals): Promise<void> {
    this.#child.kill(signal)
    await this.#closed
  }
}

/** Waits until the copier has brought the standby all that the source has now. */
export async function catchUp(copier: Command, source: Site, standby: Site): Promise<void> {
  const mark = performance.now()
  await source.kv.put('mark', mark)
  await copier.until(
    async () => copier.output.includes('following;') && (await standby.kv.get('mark')) === mark
  )
  // The mark may have come with the first piece of a large step.
  await copier.until(async () => (await standby.kv.get<StandbyCursor>(CURSOR_KEY))?.pieces === 0)
}
