import { expect } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { OperatorChange } from '../../../src/base/protocol/cluster/operation.ts'
import { type NodeId, SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { type ClusterOptions, SimulatedCluster } from './simulated-cluster.ts'

// Synchronous helpers: each runs the simulator until its operation completes.

const PARTITIONS = 8

export function startCluster(
  seed: string,
  nodes: number,
  spares: number,
  more: Partial<ClusterOptions> = {}
): SimulatedCluster {
  const cluster = new SimulatedCluster(new Simulator(seed), {
    nodes,
    spares,
    replicas: 3,
    partitions: PARTITIONS,
    clients: 1,
    limits: {},
    ...more
  })
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  return cluster
}

/** Restarts all nodes with the latest version. The cluster keeps its own until it is upgraded. */
export function restartUpdated(cluster: SimulatedCluster): void {
  for (const node of cluster.nodes) {
    node.kill()
    node.version = undefined
    node.boot()
  }
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
}

export function awaitResult<T>(
  cluster: SimulatedCluster,
  run: (done: (answer: T) => void) => void
): T {
  let answer: T | undefined
  run((result) => {
    answer = result
  })
  cluster.runTo(20_000, () => answer !== undefined)
  if (answer === undefined) throw new Error('no answer')
  return answer
}

export function fill(cluster: SimulatedCluster, count: number): void {
  for (let i = 0; i < count; i++) {
    const operation = { type: 'put', key: utf8(`k${i}`), value: utf8(`v${i}`) } as const
    const ok = awaitResult<boolean>(cluster, (done) =>
      cluster.clients[0]?.call({ kind: 'mutate', operation }, 10_000, (outcome) => done(outcome.ok))
    )
    expect(ok).toBe(true)
  }
}

export function missingKeys(cluster: SimulatedCluster, count: number): string[] {
  const missing: string[] = []
  for (let i = 0; i < count; i++) {
    const call = { kind: 'get', key: utf8(`k${i}`), consistency: 'strong' } as const
    const value = awaitResult<string>(cluster, (done) =>
      cluster.clients[0]?.call(call, 10_000, (outcome) => {
        const found = outcome.ok && outcome.kind === 'get' ? outcome.record?.value : undefined
        done(found === undefined ? 'nothing' : (utf8Text(found) ?? 'garbled'))
      })
    )
    if (value !== `v${i}`) missing.push(`k${i}: ${value}`)
  }
  return missing
}

export function requestChange(cluster: SimulatedCluster, request: OperatorChange): string {
  const operation = { type: 'change-cluster', change: request } as const
  return awaitResult<string>(cluster, (done) =>
    cluster.clients[0]?.call(
      { kind: 'mutate', group: SYSTEM_GROUP, operation },
      10_000,
      (outcome) => {
        if (!outcome.ok) done(outcome.failure.message)
        else if (outcome.kind === 'mutate' && outcome.result.type === 'refused') {
          done(outcome.result.reason)
        } else done('')
      }
    )
  )
}

/** Counts the partition replicas of each node, except those that wait for their first snapshot. */
export function replicaCounts(cluster: SimulatedCluster): Record<NodeId, number> {
  const counts: Record<NodeId, number> = {}
  for (const { name, server } of cluster.nodes) {
    if (server === undefined) continue
    let count = 0
    for (const { group, state } of server.nodeReplicas.replicas()) {
      if (group !== SYSTEM_GROUP && state.applied.index > 0) count++
    }
    counts[name] = count
  }
  return counts
}

export const hasNoMoves = (cluster: SimulatedCluster): boolean =>
  cluster.nodes.every(
    ({ server }) => server === undefined || server.placementLoop.report.moving.length === 0
  )
