import { setTimeout as wait } from 'node:timers/promises'
import { parseMetrics, total } from '../support/http/metrics-parser.ts'
import type { TortureCluster } from './cluster.ts'

/** A healthy cluster must clean up all transaction state within this time. */
const CLEANUP_MS_MAX = 30_000
const POLL_MS = 200

const GAUGES = [
  'keymesh_transaction_intents',
  'keymesh_transaction_read_locks',
  'keymesh_transaction_records'
] as const

export interface CleanupResult {
  /** Time until the cleanup finished or timed out. */
  readonly tookMs: number
  /** Descriptions of the remaining state; empty on success. */
  readonly leftovers: readonly string[]
}

/** Waits until no replica holds transaction state. Requires a healthy cluster without writers. */
export async function waitForCleanup(cluster: TortureCluster): Promise<CleanupResult> {
  const startedAt = performance.now()
  for (;;) {
    const leftovers = (
      await Promise.all(cluster.all.map((node) => findLeftovers(cluster, node)))
    ).flat()
    const tookMs = Math.round(performance.now() - startedAt)
    if (leftovers.length === 0 || tookMs > CLEANUP_MS_MAX) return { tookMs, leftovers }
    await wait(POLL_MS)
  }
}

async function findLeftovers(cluster: TortureCluster, node: number): Promise<string[]> {
  const text = await cluster.metrics(node)
  if (text === undefined) return [`node ${node} does not report its metrics`]
  const scrape = parseMetrics(text)
  return GAUGES.flatMap((gauge) => {
    const value = total(scrape, gauge)
    return value === 0
      ? []
      : [`node ${node}: ${gauge} is still ${value}, ${CLEANUP_MS_MAX} ms after the last write`]
  })
}
