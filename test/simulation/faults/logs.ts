import type { Random } from '../../../src/base/platform/random.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { settingOf } from '../../../src/base/protocol/settings/values.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { newestMap } from '../invariants/placement.ts'
import type { DurationRange } from './fault.ts'

const PAUSE_MS: DurationRange = [300, 5_000]
const TIMEOUT_MS = 3_000

/** Keeps asking for another number of logs, so that they split and merge amid the other faults. */
export class LogFaults {
  count = 0
  readonly #cluster: SimulatedCluster
  readonly #random: Random
  readonly #process: Process
  #stopped = false

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster
    this.#random = cluster.sim.random.fork('logs')
    this.#process = cluster.sim.spawn('logs')
  }

  start(): void {
    if (!this.#cluster.changesLogs) return
    this.#cluster.sim.schedule(this.#process, between(this.#random, PAUSE_MS), 'set logs', () => {
      if (this.#stopped) return
      this.#setLogs()
      this.start()
    })
  }

  stop(): void {
    this.#stopped = true
  }

  #setLogs(): void {
    const map = newestMap(this.#cluster)
    if (map === undefined) return
    const logs =
      settingOf(map, 'logs') > 1 && this.#random.below(2) === 0
        ? 1
        : 1 + this.#random.below(map.settings.partitions)
    const operation = {
      type: 'change-cluster',
      change: { type: 'set', settings: { logs } }
    } as const
    this.#cluster.sim.trace(`set logs ${logs}`)
    this.count++
    const client = pick(this.#random, this.#cluster.clients)
    client.call({ kind: 'mutate', group: SYSTEM_GROUP, operation }, TIMEOUT_MS, () => {})
  }
}
