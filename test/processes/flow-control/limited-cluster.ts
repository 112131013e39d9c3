import { fork } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect } from 'vitest'
import { memoryLauncher } from '../../../cluster/memory-launcher.ts'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

export const MIB = 1024 * 1024
/** The timeout of large requests, which wait for each other. */
export const PATIENT_MS = 150_000
const SMALL_CALL_MS_MAX = 1_000

/** Nodes that the kernel limits to 512 MiB each by default. Readers use the first one. */
export class LimitedCluster implements AsyncDisposable {
  readonly sandbox = new NodeSandbox()
  readonly nodes: NodeProcess[] = []
  readonly environment: Record<string, string> = {
    KEYMESH_S3_MASTER_KEY_FILE: join(this.sandbox.directory, 's3.key')
  }
  urls: string[] = []
  seed = ''
  redis = ''
  s3 = ''
  readonly #memoryBytes: number

  constructor(memoryBytes = 512 * MIB) {
    this.#memoryBytes = memoryBytes
  }

  get http(): string {
    return this.urls[0] ?? ''
  }

  /** `argsOf` returns the arguments of a node that set its libp2p address. */
  async start(
    count: number,
    argsOf = (_node: number) => ['--listen', '127.0.0.1:0']
  ): Promise<this> {
    writeFileSync(this.environment.KEYMESH_S3_MASTER_KEY_FILE ?? '', 'ab'.repeat(32))
    const launcher = memoryLauncher(this.#memoryBytes)
    const options = { environment: this.environment, launcher }
    const shape = ['--expect', `${count}`, '--replicas', `${count}`, '--partitions', '8']
    for (let i = 0; i < count; i++) {
      const args = [
        ...['--data', join(this.sandbox.directory, `${i}`), ...argsOf(i)],
        ...['--http', '--redis', '--s3'].flatMap((flag) => [flag, '127.0.0.1:0']),
        ...(i === 0 ? ['--bootstrap', ...shape] : ['--seed', this.seed])
      ]
      const node = this.sandbox.run(`node-${i}`, args, options)
      this.nodes.push(node)
      if (i > 0) continue
      this.seed = await node.listening()
      this.redis = await node.listening('redis')
      this.s3 = await node.listening('s3')
      this.environment.KEYMESH_SEED = this.seed
    }
    this.urls = await Promise.all(this.nodes.map((node) => node.ready(READY_MS_MAX)))
    return this
  }

  async put(path: string, body: Uint8Array<ArrayBuffer>): Promise<void> {
    const response = await fetch(`${this.http}${path}?timeout=60000`, { method: 'PUT', body })
    expect(response.ok, await response.text()).toBe(true)
  }

  /** The sum of all samples of a metric on all nodes. */
  async metric(name: string): Promise<number> {
    let sum = 0
    for (const url of this.urls) {
      const text = await (await fetch(`${url}/metrics`)).text()
      for (const [, value] of text.matchAll(new RegExp(`^${name}(?:{.*})? (\\S+)$`, 'gm')))
        sum += Number(value)
    }
    return sum
  }

  /** Checks that small calls stay fast during `load`, and that the nodes hold nothing after it. */
  async withSmallCaller(load: () => Promise<void>, callMsMax = SMALL_CALL_MS_MAX): Promise<void> {
    const program = new URL('./small-caller.ts', import.meta.url)
    const caller = fork(program, [this.seed, this.http, this.redis], {
      execArgv: ['--no-warnings']
    })
    const exited = this.nodes.map(async (node) => {
      throw new Error(`a node ended with ${await node.exited()}: ${node.log.slice(-2_000)}`)
    })
    const startMiB = Math.max(...this.nodes.map(dataMiBOf))
    let peakMiB = 0
    const sampler = setInterval(() => {
      peakMiB = Math.max(peakMiB, ...this.nodes.map(dataMiBOf))
    }, 100)
    try {
      await Promise.race([once(caller, 'message').then(load), ...exited])
      caller.send('stop')
      const [{ slowestMs, errors }] = await once(caller, 'message')
      const summary = JSON.stringify({
        slowestMs,
        startMiB,
        peakMiB,
        cpuShare: cpuShareOf(this.nodes[0])
      })
      process.stdout.write(`${summary}\n`)
      expect(errors, summary).toEqual([])
      // The kernel's limit includes the code of threads that may not be running.
      expect(peakMiB * MIB, summary).toBeLessThan(this.#memoryBytes)
      expect(Math.max(...Object.values<number>(slowestMs)), summary).toBeLessThan(callMsMax)
    } finally {
      clearInterval(sampler)
      caller.kill()
    }
    await expect.poll(() => this.metric('keymesh_output_bytes')).toBe(0)
    // No bytes are reserved between one waiter's end and the next one's grant either.
    await expect.poll(() => this.metric('keymesh_input_waiting_connections')).toBe(0)
    await expect.poll(() => this.metric('keymesh_input_bytes')).toBe(0)
    expect(await this.metric('keymesh_peer_dropped_frames_total')).toBe(0)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.sandbox[Symbol.asyncDispose]()
  }
}

/** The memory that counts against the limit, without the ranges that are reserved for code. */
function dataMiBOf({ pid, exitStatus }: NodeProcess): number {
  const file = `/proc/${pid}/maps`
  const maps = exitStatus === undefined && existsSync(file) ? readFileSync(file, 'utf8') : ''
  let bytes = 0
  for (const [, from, to] of maps.matchAll(/^(\w+)-(\w+) rw-p/gm))
    bytes += Number(`0x${to}`) - Number(`0x${from}`)
  return Math.round(bytes / MIB)
}

/** How much of the CPU time that the node wanted it got. Far below 1, the machine is too busy. */
function cpuShareOf(node: NodeProcess | undefined): number {
  const fields = readFileSync(`/proc/${node?.pid}/schedstat`, 'utf8').split(' ')
  const [running = 0, waiting = 0] = fields.map(Number)
  return Math.round((100 * running) / (running + waiting)) / 100
}
