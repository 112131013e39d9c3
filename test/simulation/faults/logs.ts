import type { Random } from '../../../src/base/platform/random.ts'
import { groupsByLog } from '../../../src/base/protocol/cluster/log-placement.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { settingOf } from '../../../src/base/protocol/settings/values.ts'
import type { Runtime } from '../../../src/client/api/api.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { newestMap } from '../invariants/placement.ts'
import type { DurationRange } from './fault.ts'

const PAUSE_MS: DurationRange = [300, 5_000]
const TIMEOUT_MS = 3_000
const LOG_CHANGE_MS_MAX = 8_000

/** How often the number of logs rose and fell. */
export interface LogChanges {
  splits: number
  merges: number
}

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

/**
 * Logs seldom split or merge while nodes keep failing, so a program asks again afterwards.
 * Partitions that are on different nodes cannot merge.
 */
export async function splitAndMerge(
  cluster: SimulatedCluster,
  { sleep, monotonic }: Runtime,
  partitions: number
): Promise<LogChanges> {
  const changes = { splits: 0, merges: 0 }
  const count = (): number => {
    const map = newestMap(cluster)
    return [...(map ? groupsByLog(map).keys() : [])].filter((log) => log !== SYSTEM_GROUP).length
  }
  for (const logs of count() === partitions ? [1, partitions] : [partitions, 1]) {
    const before = count()
    const change = { type: 'set', settings: { logs } } as const
    const operation = { type: 'change-cluster', change } as const
    cluster.clients[0]?.call({ kind: 'mutate', group: SYSTEM_GROUP, operation }, 5_000, () => {})
    const deadline = monotonic() + LOG_CHANGE_MS_MAX
    while (count() !== logs && monotonic() < deadline) await sleep(100)
    if (count() !== before) changes[count() > before ? 'splits' : 'merges']++
  }
  return changes
}
