import type { Random } from '../../../src/base/platform/random.ts'
import { logsOfGroups } from '../../../src/base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../../src/base/protocol/cluster/map.ts'
import type { OperatorChange } from '../../../src/base/protocol/cluster/operation.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { settingOf } from '../../../src/base/protocol/settings/values.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { Program } from '../../support/simulation/program.ts'
import type { DurationRange } from '../faults/fault.ts'
import { newestMap } from '../invariants/placement.ts'

const TRANSFER_PAUSE_MS: DurationRange = [100, 1_200]
const LOGS_PAUSE_MS: DurationRange = [600, 2_000]
const MOVE_PAUSE_MS: DurationRange = [200, 1_200]
const LOG_CHANGE_MS_MAX = 1_500
const TIMEOUT_MS = 3_000

/**
 * Takes from leaders what they remember: it transfers leaderships, splits and merges logs, and moves
 * replicas. The swarm does all that too, but seldom within one short run.
 */
export class Operator {
  isRunning = true
  readonly #program: Program
  readonly #random: Random

  constructor(program: Program, random: Random) {
    this.#program = program
    this.#random = random
  }

  /**
   * Splits or merges logs and waits for that, because a merge seldom succeeds beside other changes.
   * Logs that are on different nodes cannot merge at all.
   */
  async changeLogs(): Promise<void> {
    const { cluster, runtime } = this.#program
    const mapOf = () => newestMap(cluster) as ClusterMap
    const countLogs = (): number => new Set(logsOfGroups(mapOf())).size
    const [before, deadline] = [countLogs(), runtime.monotonic() + LOG_CHANGE_MS_MAX]
    this.#splitOrMerge(mapOf())
    while (countLogs() === before && runtime.monotonic() < deadline) await runtime.sleep(50)
  }

  async run(): Promise<void> {
    await Promise.all([
      this.#repeat(TRANSFER_PAUSE_MS, () => this.#transferLeadership()),
      this.#repeat(LOGS_PAUSE_MS, (map) => this.#splitOrMerge(map)),
      this.#program.cluster.isElastic && this.#repeat(MOVE_PAUSE_MS, (map) => this.#move(map))
    ])
  }

  async #repeat(pauseMs: DurationRange, act: (map: ClusterMap) => void): Promise<void> {
    const { cluster, runtime } = this.#program
    while (this.isRunning) {
      const map = newestMap(cluster)
      if (map !== undefined) act(map)
      await runtime.sleep(between(this.#random, pauseMs))
    }
  }

  #transferLeadership(): void {
    const leaders = this.#program.cluster.nodes
      .flatMap(({ server, process }) =>
        server === undefined || server.stopping || process?.paused
          ? []
          : [...server.nodeReplicas.logs()]
      )
      .filter(({ isLeader, group }) => isLeader && group !== SYSTEM_GROUP)
    if (leaders.length === 0) return
    const leader = pick(this.#random, leaders)
    const others = leader.raft.configuration.members.filter(({ replica }) => replica !== leader.id)
    if (others.length > 0) leader.transfer(pick(this.#random, others).replica)
  }

  #splitOrMerge(map: ClusterMap): void {
    const logs =
      settingOf(map, 'logs') > 1 ? 1 : 2 + this.#random.below(map.settings.partitions - 1)
    this.#request({ type: 'set', settings: { logs } })
  }

  /** Starts a spare node, and drains one node as soon as the others can take its replicas. */
  #move({ nodes, settings }: ClusterMap): void {
    if (nodes.some(({ state }) => state === 'draining')) return
    const up = nodes.filter(({ state }) => state === 'up')
    if (up.length > settings.replicas)
      this.#request({ type: 'drain', node: pick(this.#random, up).id })
    else this.#program.cluster.nodes.find(({ boots }) => boots === 0)?.boot()
  }

  #request(change: OperatorChange): void {
    const operation = { type: 'change-cluster', change } as const
    const client = pick(this.#random, this.#program.cluster.clients)
    client.call({ kind: 'mutate', group: SYSTEM_GROUP, operation }, TIMEOUT_MS, () => {})
  }
}
