import { setTimeout as wait } from 'node:timers/promises'
import type { Random } from '../../src/base/platform/random.ts'
import type { Build } from './build.ts'
import type { States } from './model.ts'
import { waitUntil } from './wait-until.ts'
import { Watcher } from './watcher.ts'
import { FileWorkload } from './workloads/files.ts'
import { KeyWorkload, LARGE_KEYS, MEDIUM_KEYS, SMALL_KEYS } from './workloads/keys.ts'
import { RedisWorkload } from './workloads/redis.ts'
import type { RedisConnection } from './workloads/redis-connection.ts'
import { TableWorkload } from './workloads/tables.ts'
import { type Workload, type WorkloadContext, Writer } from './workloads/workload.ts'

/** Resolves when this fraction of a step's bytes has been written. */
export type Progress = (fraction: number) => Promise<void>

const SCANS_PER_STEP = 8
/** Leaves most of the CPU to the restart, move or backup that a step is waiting for. */
const SLOW_PAUSE_MS = 250

interface Workloads {
  readonly small: KeyWorkload
  readonly medium: KeyWorkload
  readonly large: KeyWorkload
  readonly redis: RedisWorkload
  readonly tables: TableWorkload
  readonly files: FileWorkload
}

/** All writers, with the scans and the watch that check them. */
export class Load {
  readonly workloads: Workloads
  readonly counts = { scans: 0, events: 0, watches: 0, completeWatches: 0 }
  readonly #context: WorkloadContext
  readonly #random: Random
  readonly #writers: readonly (readonly [Workload, Writer])[]

  private constructor(context: WorkloadContext, random: Random, workloads: Workloads) {
    this.#context = context
    this.#random = random.fork('scans')
    this.workloads = workloads
    this.#writers = this.#all.flatMap((workload) => {
      const { name, writers } = workload
      return Array.from({ length: writers }, (_, i) => {
        const writer = new Writer(i, writers, random.fork(`${name} ${i}`), context.content)
        return [workload, writer] as const
      })
    })
  }

  static async open(
    context: WorkloadContext,
    build: Build,
    random: Random,
    connectRedis: () => RedisConnection
  ): Promise<Load> {
    return new Load(context, random, {
      small: new KeyWorkload(context, SMALL_KEYS),
      medium: new KeyWorkload(context, MEDIUM_KEYS),
      large: new KeyWorkload(context, LARGE_KEYS),
      redis: new RedisWorkload(context, connectRedis),
      tables: await TableWorkload.open(context, build),
      files: await FileWorkload.open(context, build)
    })
  }

  /** The size of the values that `workload` has written, or that all have. */
  bytes(workload?: Workload): number {
    const writers = this.#writers.filter(([own]) => workload === undefined || own === workload)
    return writers.reduce((sum, [, { bytes }]) => sum + bytes, 0)
  }

  /**
   * Writes `bytes` while `step` runs. If the step takes longer, the writers of small values
   * continue slowly until it ends.
   */
  async during(bytes: number, step: (progress: Progress) => Promise<unknown>): Promise<void> {
    const start = this.bytes()
    const hasReached = (fraction: number): boolean => this.bytes() >= start + fraction * bytes
    const progress: Progress = (fraction) =>
      waitUntil(() => (hasReached(fraction) ? undefined : 'the writers are not done'))
    const watcher = new Watcher(this.#context, SMALL_KEYS.prefix)
    await watcher.started
    let isRunning = true
    const writers = this.#writers.map(async ([workload, writer]) => {
      while (!hasReached(1)) await workload.round(writer)
      while (isRunning && !workload.isBulk) {
        await workload.round(writer)
        await wait(SLOW_PAUSE_MS)
      }
    })
    const stepping = step(progress).then(() => {
      isRunning = false
    })
    const finishing = Promise.all([...writers, stepping, this.#scan(progress)]).then(async () => {
      if (await watcher.finish()) this.counts.completeWatches++
    })
    await Promise.all([finishing, watcher.done])
    this.counts.watches++
    this.counts.events += watcher.events
  }

  /** Reads every item through its own interface. Nobody may write meanwhile. */
  async readAll(): Promise<States> {
    const parts = await Promise.all(this.#all.map((workload) => workload.readAll()))
    return new Map(parts.flatMap((states) => [...states]))
  }

  async checkAll(): Promise<void> {
    const { model } = this.#context
    const from = model.now()
    model.checkRead('reading everything', await this.readAll(), from, () => true)
  }

  get #all(): Workload[] {
    return Object.values(this.workloads)
  }

  async #scan(progress: Progress): Promise<void> {
    const { small, medium, large } = this.workloads
    for (let i = 0; i < SCANS_PER_STEP; i++) {
      await progress(i / SCANS_PER_STEP)
      await Promise.all([small, medium, large].map((keys) => keys.checkScan(this.#random)))
      this.counts.scans += 3
    }
  }
}
