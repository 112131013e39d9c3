import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import type { Metric } from '../../../../src/base/platform/metrics.ts'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { TrafficStats } from '../../../../src/base/transport/traffic.ts'
import { NODE_METRICS } from '../../../../src/core/server/metrics/node.ts'
import { DiskCounts } from '../../../../src/core/storage/disk/disk-metrics.ts'
import { HTTP_METRICS, metricsText } from '../../../../src/interfaces/http/metrics.ts'
import { QUEUE_METRICS } from '../../../../src/interfaces/queues/metrics.ts'
import { REDIS_DATABASE_METRICS } from '../../../../src/interfaces/redis/feature.ts'
import { REDIS_SERVER_METRICS } from '../../../../src/interfaces/redis/server/metrics.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'
import { parseMetrics, type Scrape, total } from '../../../support/http/metrics-parser.ts'
import { requestChange } from '../../../support/simulation/cluster.ts'
import { SimulatedCluster } from '../../../support/simulation/simulated-cluster.ts'

const ALL: readonly Pick<Metric<never>, 'name' | 'type' | 'labels' | 'help'>[] = [
  ...HTTP_METRICS,
  ...REDIS_SERVER_METRICS,
  ...NODE_METRICS,
  ...QUEUE_METRICS,
  ...REDIS_DATABASE_METRICS
]

test('docs/reference/metrics.md lists exactly the existing metrics', () => {
  const page = readFileSync('docs/reference/metrics.md', 'utf8')
  const items = page.slice(page.indexOf('\n## ')).matchAll(/`(keymesh_\w+)/g)
  expect([...items].map(([, name]) => name).sort()).toEqual(ALL.map(({ name }) => name).sort())
})

test('names follow the Prometheus conventions', () => {
  expect(new Set(ALL.map(({ name }) => name)).size).toBe(ALL.length)
  for (const { name, type, help } of ALL) {
    expect(name).toMatch(/^keymesh_[a-z]+(_[a-z]+)*$/)
    expect(name.endsWith('_total'), name).toBe(type === 'counter')
    if (/duration|offset/.test(name)) expect(name).toMatch(/_seconds$/)
    expect(help).toMatch(/^[A-Z].*\.$/)
  }
})

/** Runs a workload on three nodes and scrapes each node. */
function scrapes(puts: number, gets: number): Scrape[] {
  const sim = new Simulator('metrics')
  const shape = { nodes: 3, replicas: 3, partitions: 4, clients: 1, limits: {} }
  const cluster = new SimulatedCluster(sim, shape)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  const [client] = cluster.clients
  let left = puts + gets + 1
  const done = (): void => void left--
  const key = utf8('key')
  for (let i = 0; i < puts; i++) {
    const operation = { type: 'put', key, value: utf8(`${i}`) } as const
    client?.call({ kind: 'mutate', operation }, 5_000, done)
  }
  for (let i = 0; i < gets; i++) {
    client?.call({ kind: 'get', key, consistency: 'strong' }, 5_000, done)
  }
  const notAfter = (client?.process.clock.wall() ?? 0) + 60_000
  const once = { key, digest: new Uint8Array(32), notAfter }
  client?.call({ kind: 'claim', operation: { type: 'claim', idempotency: once } }, 5_000, done)
  expect(cluster.runTo(20_000, () => left === 0)).toBe(true)
  cluster.run(3_000)
  return cluster.nodes.map(({ server }) => {
    if (server === undefined) throw new Error('a node is down')
    const source = {
      server,
      traffic: [],
      logLinesDropped: 0,
      disk: new DiskCounts()
    }
    return parseMetrics(metricsText(NODE_METRICS, source))
  })
}

test('a node that has left the cluster has no series', () => {
  const shape = { nodes: 4, replicas: 3, partitions: 1, clients: 1, limits: {} }
  const cluster = new SimulatedCluster(new Simulator('metrics'), shape)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  const server = cluster.nodes[0]?.server
  if (server === undefined) throw new Error('the first node does not run')
  expect(requestChange(cluster, { type: 'remove', node: 'node2' })).toBe('')
  const isRemoved = () => server.membership.map?.nodes.some(({ state }) => state === 'removed')
  expect(cluster.runTo(60_000, () => isRemoved() === true)).toBe(true)
  const stats = new TrafficStats()
  for (const peer of ['node2', 'node3', 'joining', 'refused']) stats.countersFor(peer, 'node')
  stats.countersFor('a client', 'client')
  const traffic = stats.snapshot([{ peer: 'joining', role: 'node', queuedBytes: 0 }])
  const source = { server, traffic, logLinesDropped: 0, disk: new DiskCounts() }
  const peers = metricsText(NODE_METRICS, source).match(/(?<=^keymesh_peer_\w+\{peer=")[^"]+/gm)
  expect([...new Set(peers)]).toEqual(['node3', 'joining', 'clients'])
})

test('metric values match the workload', () => {
  const all = scrapes(20, 7)
  const sum = (name: string, labels = {}): number =>
    all.reduce((before, scrape) => before + total(scrape, name, labels), 0)
  const [first] = all as [Scrape]
  expect(sum('keymesh_requests_total', { door: 'client', kind: 'put', code: 'ok' })).toBe(20)
  expect(sum('keymesh_requests_total', { door: 'client', kind: 'get', code: 'ok' })).toBe(7)
  expect(
    sum('keymesh_request_duration_seconds_count', { door: 'client', kind: 'put' })
  ).toBeGreaterThanOrEqual(20)
  expect(sum('keymesh_request_results_total', { code: 'ok' })).toBeGreaterThanOrEqual(27)
  // Four partitions and the system group, on three nodes.
  expect(sum('keymesh_groups')).toBe(15)
  expect(sum('keymesh_groups_led')).toBe(5)
  expect(sum('keymesh_groups_leaderless')).toBe(0)
  const event = (name: string): number => sum('keymesh_raft_leaderships_total', { event: name })
  expect(event('won') - event('lost')).toBe(5)
  expect(sum('keymesh_raft_elections_total')).toBeGreaterThanOrEqual(5)
  expect(total(first, 'keymesh_raft_term_max')).toBeGreaterThanOrEqual(1)
  expect(sum('keymesh_raft_entry_commands_sum')).toBeGreaterThanOrEqual(20)
  expect(sum('keymesh_keys')).toBe(3)
  expect(total(first, 'keymesh_group_sessions_max')).toBe(1)
  expect(total(first, 'keymesh_group_sessions_kept_max')).toBe(1)
  expect(sum('keymesh_idempotency_keys')).toBe(3)
  expect(sum('keymesh_group_idempotency_keys_max')).toBe(3)
  expect(sum('keymesh_raft_commit_lag_entries')).toBe(0)
  expect(sum('keymesh_raft_follower_lag_max_entries')).toBe(0)
  expect(sum('keymesh_read_round_duration_seconds_count')).toBeGreaterThanOrEqual(1)
  expect(sum('keymesh_flush_duration_seconds_count')).toBeGreaterThanOrEqual(3)
  expect(sum('keymesh_flushed_bytes_total')).toBeGreaterThan(0)
  expect(sum('keymesh_ready')).toBe(3)
  expect(Math.abs(sum('keymesh_clock_offset_seconds'))).toBeLessThan(1)
})
