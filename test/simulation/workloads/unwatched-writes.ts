import type { Random } from '../../../src/base/platform/random.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

/** The prefix of the few keys that a narrow watch follows. */
export const STATUS_PREFIX = 'status'
const TAGS = 16
const TIMEOUT_MS = 4_000
const PAUSE_MS_MAX = 600
const VALUE_BYTES_MAX = 300

/**
 * Keeps small watch histories full. Each round writes one status between unwatched keys of its own
 * and of another partition. They are sent together, so a shared log applies them in one entry.
 */
export class UnwatchedWrites {
  readonly #cluster: SimulatedCluster
  readonly #random: Random
  readonly #process: Process
  #rounds = 0
  #isStopped = false

  constructor(cluster: SimulatedCluster, random: Random, process: Process) {
    this.#cluster = cluster
    this.#random = random
    this.#process = process
  }

  start(): void {
    this.#process.timers.after(1 + this.#random.below(PAUSE_MS_MAX), () => {
      if (this.#isStopped) return
      this.#writeRound()
      this.start()
    })
  }

  stop(): void {
    this.#isStopped = true
  }

  #writeRound(): void {
    const random = this.#random
    const [other, own] = [`{${random.below(TAGS)}}`, `{${random.below(TAGS)}}`]
    this.#rounds++
    for (const key of [`unwatched${other}`, `${STATUS_PREFIX}${own}`, `unwatched${own}`]) {
      const value = utf8(`round ${this.#rounds}`.padEnd(random.below(VALUE_BYTES_MAX)))
      const operation = { type: 'put', key: utf8(key), value } as const
      this.#cluster.clients[0]?.call({ kind: 'mutate', operation }, TIMEOUT_MS, () => {})
    }
  }
}
