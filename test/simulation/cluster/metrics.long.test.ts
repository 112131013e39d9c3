import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import { NODE_METRICS } from '../../../src/core/server/metrics/node.ts'
import { DiskCounts } from '../../../src/core/storage/disk/disk-metrics.ts'
import { metricsText } from '../../../src/interfaces/http/metrics.ts'
import {
  decreasedSeries,
  parseMetrics,
  type Scrape,
  total
} from '../../support/http/metrics-parser.ts'
import {
  awaitResult,
  hasNoMoves,
  replicaCounts,
  requestChange,
  startCluster
} from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: no counter decreases while the process runs, even when replicas move. Prometheus treats a
// decrease as a reset and would count the whole value again.

/** Creates locks and keys in all partitions and lets them expire. */
function load(cluster: SimulatedCluster, round: number): void {
  const call = (operation: CallOperation): void => {
    const failed = awaitResult<string>(cluster, (done) =>
      cluster.clients[0]?.call(operation, 10_000, (outcome) => {
        done(outcome.ok ? '' : outcome.failure.message)
      })
    )
    expect(failed).toBe('')
  }
  for (let i = 0; i < 30; i++) {
    const key = utf8(`${round}-${i}`)
    const how = { isInternal: false, shared: false, wait: true, ttlMs: 1_000, owner: 'test' }
    call({ kind: 'mutate-lock', operation: { type: 'acquire', key, ...how } })
    call({ kind: 'mutate', operation: { type: 'put', key, value: key, ttlMs: 500 } })
  }
  cluster.run(5_000)
}

/** Scrapes all nodes and reports the counters that decreased since the previous scrape. */
class Scraper {
  readonly #cluster: SimulatedCluster
  readonly #last = new Map<object, Scrape>()

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster
  }

  scrape(): string[] {
    return this.#cluster.nodes.flatMap(({ name, server }) => {
      if (server === undefined) return []
      const own = { disk: new DiskCounts(), logLinesDropped: 0 }
      const source = { server, traffic: [], ...own }
      const next = parseMetrics(metricsText(NODE_METRICS, source))
      const before = this.#last.get(server)
      this.#last.set(server, next)
      return before === undefined
        ? []
        : decreasedSeries(before, next).map((what) => `${name} ${what}`)
    })
  }

  sum(name: string): number {
    return [...this.#last.values()].reduce((sum, scrape) => sum + total(scrape, name), 0)
  }
}

test('no counter decreases across moves, leader changes and snapshots', () => {
  const cluster = startCluster('counters', 5, 2)
  const scraper = new Scraper(cluster)
  load(cluster, 0)
  expect(scraper.scrape()).toEqual([])
  for (const name of ['keys_expired', 'lock_grants', 'lock_expirations']) {
    expect(scraper.sum(`keymesh_${name}_total`), name).toBeGreaterThanOrEqual(30)
  }

  const before = replicaCounts(cluster).node1 ?? 0
  for (const node of cluster.nodes.slice(3)) node.boot()
  const moved = (): boolean => (replicaCounts(cluster).node1 ?? 0) < before && hasNoMoves(cluster)
  expect(cluster.runTo(60_000, moved)).toBe(true)
  expect(scraper.scrape()).toEqual([])

  for (const { server } of cluster.nodes) {
    for (const log of server?.nodeReplicas.logs() ?? []) if (log.isLeader) log.stepDown()
  }
  load(cluster, 1)
  expect(scraper.scrape()).toEqual([])

  // The restarted node has to reconnect and catch up.
  cluster.nodes[1]?.kill(false)
  load(cluster, 2)
  expect(scraper.scrape()).toEqual([])
  cluster.nodes[1]?.boot()
  expect(requestChange(cluster, { type: 'drain', node: 'node3' })).toBe('')
  expect(cluster.runTo(60_000, () => replicaCounts(cluster).node3 === 0)).toBe(true)
  expect(scraper.scrape()).toEqual([])
})
