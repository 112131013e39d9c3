import type { Random } from '../../../src/base/platform/random.ts'
import type { OperatorChange } from '../../../src/base/protocol/cluster/operation.ts'
import { stampAt } from '../../../src/base/protocol/history/stamp.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { PROTOCOL_VERSION } from '../../../src/base/protocol/links/handshake.ts'
import { settingOf } from '../../../src/base/protocol/settings/values.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { Process, Simulator } from '../../../src/testing/simulation/simulator.ts'
import type {
  ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'
import { newestMap } from '../invariants/placement.ts'
import type { DurationRange } from './fault.ts'
import { startsOutdated, type Upgrades } from './upgrades.ts'

/**
 * - `on`: the history keeps everything.
 * - `trimmed`: it keeps a few seconds or a few blocks.
 * - `switched`: it is turned on, shortened and turned off amid the other faults.
 * - `upgraded`: it is turned on after an upgrade of the cluster, amid the other faults.
 */
export const HISTORY_MODES = ['off', 'on', 'trimmed', 'switched', 'upgraded'] as const
export type HistoryMode = (typeof HISTORY_MODES)[number]

interface HistoryShape extends Pick<ClusterOptions, 'history'> {
  readonly mode: HistoryMode
}

/** Longer than all jumps of the clocks together. */
export const FULL_HISTORY = { historyMs: 365 * 24 * 3_600_000, historyBytes: 1024 ** 3 } as const
const SHORT_AGE_MS: DurationRange = [500, 8_000]
const SMALL_BYTES = [4_000, 60_000] as const
const PAUSE_MS: DurationRange = [300, 6_000]
const SHORT_PAUSE_MS: DurationRange = [100, 2_000]
const LEAD_MS: DurationRange = [1, 3_000]
const TIMEOUT_MS = 3_000

export function drawHistory(sim: Simulator, modes?: readonly HistoryMode[]): HistoryShape {
  const random = sim.random.fork('history mode')
  const suitable = HISTORY_MODES.filter((mode) => mode !== 'upgraded' || startsOutdated(sim))
  const mode = pick(random, modes ?? suitable)
  if (mode === 'on' || mode === 'switched') return { mode, history: FULL_HISTORY }
  if (mode !== 'trimmed') return { mode }
  if (random.below(2) === 0) return { mode, history: { historyMs: between(random, SHORT_AGE_MS) } }
  return { mode, history: { ...FULL_HISTORY, historyBytes: between(random, SMALL_BYTES) } }
}

/** Skews stamps, and changes the settings as the mode demands. Create it before the nodes boot. */
export class HistoryFaults {
  count = 0
  readonly #cluster: SimulatedCluster
  readonly #mode: HistoryMode
  readonly #random: Random
  readonly #process: Process
  #isStopped = false

  constructor(cluster: SimulatedCluster, mode: HistoryMode, upgrades: Upgrades) {
    this.#cluster = cluster
    this.#mode = mode
    this.#random = cluster.sim.random.fork('history settings')
    this.#process = cluster.sim.spawn('history settings')
    if (mode === 'upgraded') upgrades.startUpdated()
  }

  start(): void {
    if (this.#mode === 'off') return
    if (this.#random.below(3) > 0) this.#repeat(SHORT_PAUSE_MS, () => this.#advanceStamps())
    if (this.#mode === 'switched') this.#repeat(PAUSE_MS, () => this.#request(this.#drawChange()))
    if (this.#mode === 'upgraded')
      this.#repeat(SHORT_PAUSE_MS, () => this.#request(this.#stepToUpgradedHistory()))
  }

  stop(): void {
    this.#isStopped = true
  }

  #repeat(pause: DurationRange, inject: () => void): void {
    this.#process.timers.after(between(this.#random, pause), () => {
      if (this.#isStopped) return
      inject()
      this.#repeat(pause, inject)
    })
  }

  #advanceStamps(): void {
    this.count++
    advanceStamps(this.#cluster, this.#random, between(this.#random, LEAD_MS))
  }

  #drawChange(): OperatorChange {
    const ages = [0, 0, between(this.#random, SHORT_AGE_MS), FULL_HISTORY.historyMs]
    const map = newestMap(this.#cluster)
    const isOn = map !== undefined && settingOf(map, 'historyMs') > 0
    return { type: 'set', settings: isOn ? { historyMs: pick(this.#random, ages) } : FULL_HISTORY }
  }

  #stepToUpgradedHistory(): OperatorChange | undefined {
    return newestMap(this.#cluster)?.clusterVersion === PROTOCOL_VERSION
      ? stepToHistory(this.#cluster)
      : { type: 'upgrade', version: PROTOCOL_VERSION }
  }

  #request(change: OperatorChange | undefined): void {
    if (change === undefined) return
    this.count++
    requestChange(this.#cluster, this.#random, change)
  }
}

/** The change that a cluster needs in order to keep all history, if any. */
export function stepToHistory(cluster: SimulatedCluster): OperatorChange | undefined {
  const map = newestMap(cluster)
  const isFull =
    map !== undefined &&
    settingOf(map, 'historyMs') === FULL_HISTORY.historyMs &&
    settingOf(map, 'historyBytes') === FULL_HISTORY.historyBytes
  return isFull ? undefined : { type: 'set', settings: FULL_HISTORY }
}

/** When the latest request to shorten or end the history of a cluster times out. */
const shortenedUntil = new WeakMap<SimulatedCluster, number>()

export const mayBeShortened = (cluster: SimulatedCluster): boolean =>
  cluster.sim.now < (shortenedUntil.get(cluster) ?? 0)

/** Sends the change through a random client. A fault may lose it. */
export function requestChange(
  cluster: SimulatedCluster,
  random: Random,
  change: OperatorChange
): void {
  const { sim, clients } = cluster
  if (change.type === 'set' && change.settings !== FULL_HISTORY)
    shortenedUntil.set(cluster, sim.now + TIMEOUT_MS)
  const operation = { type: 'change-cluster', change } as const
  sim.trace(JSON.stringify(change))
  pick(random, clients).call(
    { kind: 'mutate', group: SYSTEM_GROUP, operation },
    TIMEOUT_MS,
    () => {}
  )
}

/** Puts one node's stamps ahead. A wrong clock rarely does, because cluster time corrects it. */
export function advanceStamps({ nodes }: SimulatedCluster, random: Random, leadMs: number): void {
  const { server } = pick(random, nodes)
  if (server?.time.isKnown && server.nodeReplicas.stamps.highest > 0)
    server.nodeReplicas.stamps.observe(stampAt(server.time.now() + leadMs))
}
