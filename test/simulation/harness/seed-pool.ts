import { type ChildProcess, fork } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import type { SeedChoices } from './seed.ts'
import type { SeedAnswer } from './seed-worker.ts'

export interface Seeds {
  readonly from: number
  readonly count: number
  /** Whether to run another seed after `count`, given how many have begun. */
  readonly needsMore: (begun: number) => boolean
  /** Number of processes that run new seeds. */
  readonly workers: number
  /** Seeds divisible by this are replayed in another process. */
  readonly replayEvery: number
  readonly choices: SeedChoices
}

export interface SeedRun extends SeedAnswer {
  readonly isReplay: boolean
}

interface Worker {
  readonly child: ChildProcess
  /** False for the extra process that only runs the replays of a pool with one worker. */
  readonly takesNew: boolean
  running: { readonly seed: string; readonly isReplay: boolean } | undefined
}

/** These save compilations and garbage collections. */
const V8_FLAGS = [
  '--invocation-count-for-turbofan=40000',
  '--min-semi-space-size=64',
  '--max-semi-space-size=64'
]
const SCRIPT = fileURLToPath(new URL('./seed-worker.ts', import.meta.url))

/** Runs consecutive seeds in child processes. */
export class SeedPool {
  readonly #seeds: Seeds
  readonly #onRun: (run: SeedRun) => void
  readonly #workers: readonly Worker[]
  #replays: { readonly seed: string; readonly first: Worker }[] = []
  #next: number

  /** `onRun` is called in completion order. */
  constructor(seeds: Seeds, onRun: (run: SeedRun) => void) {
    this.#seeds = seeds
    this.#onRun = onRun
    this.#next = seeds.from
    this.#workers = Array.from({ length: Math.max(2, seeds.workers) }, (_, i) => ({
      child: fork(SCRIPT, [JSON.stringify(seeds.choices)], {
        stdio: 'inherit',
        execArgv: V8_FLAGS
      }),
      takesNew: i < seeds.workers,
      running: undefined
    }))
  }

  /** Resolves when all seeds have run. Rejects if a worker exits during a seed. */
  run(): Promise<void> {
    return new Promise((resolve, reject) => {
      let left = this.#workers.length
      for (const worker of this.#workers) {
        const { child } = worker
        child.on('error', reject)
        child.on('exit', (code, signal) => {
          if (worker.running !== undefined) {
            reject(new Error(`the worker of seed ${worker.running.seed} exited: ${signal ?? code}`))
          } else if (--left === 0) resolve()
        })
        child.on('message', (answer) => {
          this.#answered(worker, answer as SeedAnswer)
          this.#feedAll()
        })
      }
      this.#feedAll()
    })
  }

  #answered(worker: Worker, answer: SeedAnswer): void {
    const { running } = worker
    if (running === undefined) throw new Error('an idle worker sent a report')
    worker.running = undefined
    const { seed, isReplay } = running
    this.#onRun({ ...answer, isReplay })
    if (!isReplay && Number(seed) % this.#seeds.replayEvery === 0) {
      this.#replays.push({ seed, first: worker })
    }
  }

  #feedAll(): void {
    for (const worker of this.#workers) worker.running ??= this.#take(worker)
    if (this.#workers.some(({ running }) => running !== undefined)) return
    for (const { child } of this.#workers) child.disconnect()
  }

  /** Sends the next seed to `worker`. */
  #take(worker: Worker): Worker['running'] {
    const task = this.#draw(worker)
    if (task !== undefined) worker.child.send(task.seed)
    return task
  }

  #draw(worker: Worker): Worker['running'] {
    const replay = this.#replays.find(({ first }) => first !== worker)
    if (replay !== undefined) {
      this.#replays = this.#replays.filter((one) => one !== replay)
      return { seed: replay.seed, isReplay: true }
    }
    const { from, count, needsMore } = this.#seeds
    const begun = this.#next - from
    if (!worker.takesNew || (begun >= count && !needsMore(begun))) return undefined
    return { seed: String(this.#next++), isReplay: false }
  }
}
