import { expect } from 'vitest'
import { recordProbes } from '../../../src/base/platform/code-probe.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { changingLogs, groupsByLog } from '../../../src/base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../../src/base/protocol/cluster/map.ts'
import type { PlacementChange } from '../../../src/base/protocol/cluster/operation.ts'
import { type GroupId, SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import type { LogReplica } from '../../../src/core/replication/log/log-replica.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult, fill, missingKeys, startCluster } from '../../support/simulation/cluster.ts'
import type {
  ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'

const PARTITIONS = 4
const ATTEMPTS_MAX = 20
export const KEYS = 12
export const DAMAGE = 'integrity: takes a damaged replica out of service'

type Decision<Change = PlacementChange> = Change extends unknown ? Omit<Change, 'epoch'> : never

export const serverOf = ({ server }: SimulatedNode): NodeServer => server as NodeServer

/** The node's logs, without that of the system group. */
export const logsOn = ({ server }: SimulatedNode): readonly LogReplica[] =>
  [...(server?.nodeReplicas.logs() ?? [])].filter(({ group }) => group !== SYSTEM_GROUP)

export const releasedOn = (node: SimulatedNode): LogReplica | undefined =>
  logsOn(node).find(({ states }) => states.release !== undefined)

export function hasFlushedRelease(node: SimulatedNode): boolean {
  const log = releasedOn(node)
  const index = log?.states.release?.index ?? 0
  return log !== undefined && serverOf(node).services.flusher.durableIndex(log) >= index
}

/** One of the keys that `fill` writes. */
export function keyIn(group: GroupId): Uint8Array {
  const keys = Array.from({ length: KEYS }, (_, i) => utf8(`k${i}`))
  return keys.find((key) => partitionOf(key, PARTITIONS) === group - 1) as Uint8Array
}

/**
 * Runs `scenario` with further seeds until one reaches `probe`. Whether a run does so depends on
 * the order of messages, and on which unsynced writes a power cut loses.
 */
export function repeatUntil(
  probe: string | undefined,
  name: string,
  scenario: (seed: string) => LogsFixture
): void {
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    const probes = [...scenario(`${name}${attempt || ''}`).probes]
    expect(probes).not.toContain(DAMAGE)
    if (probe === undefined || probes.includes(probe)) return
  }
  expect.fail(`none of ${ATTEMPTS_MAX} runs has reached the probe "${probe}"`)
}

/** Three nodes with four partitions, each of which has keys. */
export class LogsFixture {
  readonly probes = recordProbes()
  readonly cluster: SimulatedCluster

  constructor(seed: string, logs: number, limits: ClusterOptions['limits'] = {}) {
    this.cluster = startCluster(seed, 3, 0, { partitions: PARTITIONS, logs, limits })
    fill(this.cluster, KEYS)
    // Lets the preferred leaders take over, and the placement driver begin to merge.
    this.cluster.run(6_000)
  }

  get map(): ClusterMap {
    return serverOf(this.leaderOf(SYSTEM_GROUP)).membership.map as ClusterMap
  }

  /** The partitions of each log in the map, with the host first. */
  get logs(): readonly (readonly GroupId[])[] {
    return [...groupsByLog(this.map).values()].slice(1)
  }

  /** A node that leads no partition. */
  get follower(): SimulatedNode {
    const isFollower = (node: SimulatedNode) => logsOn(node).every(({ isLeader }) => !isLeader)
    return this.cluster.nodes.findLast(isFollower) as SimulatedNode
  }

  leaderOf(group: GroupId): SimulatedNode {
    const find = () =>
      this.cluster.nodes.find(({ server }) => server?.nodeReplicas.get(group)?.mayServe)
    this.stopWhen(() => find() !== undefined)
    return find() as SimulatedNode
  }

  /** Stops right after the event that makes `condition` true. */
  stopWhen(condition: () => boolean): void {
    const { sim } = this.cluster
    expect(sim.runWhile(sim.now + 30_000, condition), String(condition)).toBe(true)
  }

  /** Returns before the request is sent. */
  setLogs(logs: number): void {
    const change = { type: 'set', settings: { logs } } as const
    const operation = { type: 'change-cluster', change } as const
    const call = { kind: 'mutate', group: SYSTEM_GROUP, operation } as const
    this.cluster.clients[0]?.call(call, 20_000, () => {})
  }

  /** Acts for the placement driver, and lets the change finish. */
  decide(decision: Decision): void {
    const change = { ...decision, epoch: this.map.epoch }
    const operation = { type: 'change-cluster', change } as const
    const { localClient } = serverOf(this.leaderOf(SYSTEM_GROUP))
    const outcome = awaitResult(this.cluster, (done) =>
      localClient.call(
        { kind: 'mutate', group: SYSTEM_GROUP, operation },
        { timeoutMs: 5_000 },
        done
      )
    )
    expect(outcome).toMatchObject({ ok: true, result: { type: 'done' } })
    this.cluster.run(2_000)
    expect(changingLogs(this.map).size).toBe(0)
  }

  isolate(node: SimulatedNode): () => void {
    const others = this.cluster.nodes.map(({ name }) => name)
    return this.cluster.network.partition([node.name], others)
  }

  /** Writes until a node that is away needs snapshots, if `logEntriesKept` is 1. */
  outrun(): void {
    fill(this.cluster, KEYS)
    this.cluster.run(6_000)
    fill(this.cluster, KEYS)
    this.cluster.run(2_000)
  }

  /** Starts all nodes. Each must then be a voter of the map's `count` logs, with all keys. */
  expectLogs(count: number): void {
    const { cluster } = this
    for (const node of cluster.nodes) if (node.server === undefined) node.boot()
    cluster.runTo(40_000, () => this.#problem(count) === undefined)
    expect(this.#problem(count)).toBeUndefined()
    expect(missingKeys(cluster, KEYS)).toEqual([])
    fill(cluster, KEYS)
  }

  #problem(count: number): string | undefined {
    for (const node of this.cluster.nodes) {
      const map = node.server?.membership.map
      if (map === undefined || changingLogs(map).size > 0) return `${node.name} has no final map`
      const wanted = map.placements
        .filter(({ group, log }) => group !== SYSTEM_GROUP && log === undefined)
        .map(({ members }) => members.find((one) => one.node === node.name)?.replica)
      const voters = logsOn(node)
        .filter(({ id, raft }) =>
          raft.configuration.members.some((m) => m.voter && m.replica === id)
        )
        .toSorted((a, b) => a.group - b.group)
        .map(({ id }) => id)
      if (logsOn(node).length !== count || voters.join() !== wanted.join())
        return `${node.name} has the voters ${voters}, and should have ${wanted}`
    }
    return this.cluster.isHealthy ? this.cluster.divergence : 'the cluster is not healthy'
  }
}
