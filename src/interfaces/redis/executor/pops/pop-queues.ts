import { LruMap } from '../../../../base/platform/lru-map.ts'
import type { ExecutorDeps } from '../deps.ts'
import type { Wait } from '../waits.ts'
import { AwaitedKeys } from './awaited-keys.ts'
import { BatchPacer } from './batch-pacer.ts'
import type { Pop } from './pop.ts'
import { PopQueue, type SharedPopState } from './pop-queue.ts'

/** If the rows of all batches exceed this, pops run alone and use the output budget. */
const ROW_BYTES_MAX = 4 * 1024 * 1024
const PACERS_MAX = 256

/** This node's blocking pops over several partitions. */
export class PopQueues {
  readonly #shared: SharedPopState
  readonly #queues = new Map<string, PopQueue>()
  /** They outlast their queues, which end whenever all workers are busy. */
  readonly #pacers = new LruMap<string, BatchPacer>(PACERS_MAX)

  constructor(deps: ExecutorDeps) {
    this.#shared = { deps, awaitedKeys: new AwaitedKeys(deps), freeBytes: ROW_BYTES_MAX }
  }

  /** Calls none of the pop's callbacks synchronously. */
  add(pop: Pop): Wait {
    const name = this.#queueName(pop)
    const open = (): PopQueue => {
      const pacer = this.#pacers.getOrCreate(name, () => new BatchPacer(this.#shared.deps.random))
      return new PopQueue(this.#shared, pop, pacer, () => this.#queues.delete(name))
    }
    return this.#queues.getOrInsertComputed(name, open).add(pop)
  }

  /**
   * Ignores the order of the keys, because Sidekiq and Celery vary it. Includes the partition of a
   * move's destination, so that an unavailable one delays only the pops that need it.
   */
  #queueName({ call: { database }, blocked: { keys, retry } }: Pop): string {
    const { commands, settings } = this.#shared.deps
    const destinations = commands.keysOf(retry).slice(keys.length)
    const groups = destinations.map((key) => settings.layout.groupOf(database, key))
    return JSON.stringify([database, keys.toSorted(), groups])
  }
}
