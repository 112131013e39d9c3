import { readdirSync, writeFileSync } from 'node:fs'
import { setTimeout as wait } from 'node:timers/promises'
import { connect, type KeyMesh } from 'keymesh'
import { privateBytes } from '../../../bench/rig/cpu.ts'
import { whole } from '../../../bench/rig/figures.ts'
import { Latencies } from '../../../bench/rig/latencies.ts'
import { usedBytes } from '../../../cluster/disk-usage.ts'
import type { Sandbox } from '../../../cluster/sandbox.ts'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { TortureCluster } from '../cluster.ts'
import { pick } from '../faults/fault.ts'
import { killOne } from '../faults/kills.ts'
import { addAndRemoveNode } from '../faults/membership.ts'
import { flap, isolate, oneWay } from '../faults/network-partitions.ts'
import { pause } from '../faults/pauses.ts'
import { isIsolated } from '../isolation.ts'
import type { Options } from '../options.ts'
import type { RoundReport } from '../round.ts'
import { RoundRunner } from '../round-runner.ts'
import { formatSummary } from '../summary.ts'
import { plotSamples } from './plot.ts'
import { Shop } from './shop.ts'
import { risingMeasures, type Sample } from './trends.ts'

const TOPOLOGY = { nodes: 5, replicas: 3, partitions: 64 }
/** These nodes are never killed, because a restart would hide a leak. */
const SPARED = [0, 1]
const FAULTS = [killOne, pause, isolate, oneWay, flap, addAndRemoveNode]
const HISTORY_MS = 5 * 60_000
/** The keys of a round are read again and deleted after this many further rounds. */
const ROUNDS_KEPT = 3
/** The time without a fault after each round, in which the latency is measured. */
const CALM_MS = 10_000
const MIB = 2 ** 20

/** Runs rounds on one cluster, whose amount of data stays the same. Plots its use of resources. */
export async function soak(sandbox: Sandbox, options: Options, plot: string): Promise<number> {
  const usesNamespaces = isIsolated && options.network !== 'proxies'
  const { jepsen } = options
  const shared = { usesNamespaces, jepsen, keepsLogsSetting: true, log: console.log }
  const runner = await RoundRunner.open(sandbox, { name: 'soak', topology: TOPOLOGY, ...shared })
  const { cluster } = runner
  for (const node of SPARED) cluster.spared.add(node)
  if (!(await cluster.changeSettings({ historyMs: HISTORY_MS }))) throw new Error('no history')
  await using kv = await connect({ seeds: cluster.seeds, clusterKey: TortureCluster.clusterKey })
  const shop = new Shop(kv)
  runner.otherLoad = shop
  await shop.start()
  const startedAt = performance.now()
  const { anomalies } = shop
  const [reports, samples]: [RoundReport[], Sample[]] = [[], []]
  const random = seededRandom(options.seed)
  while (anomalies.length === 0 && (samples.at(-1)?.minute ?? 0) < options.minutes) {
    const name = `r${reports.length}`
    const report = await runner.run(name, pick(random, FAULTS), random.fork(name))
    reports.push(report)
    anomalies.push(...report.anomalies)
    if (anomalies.length === 0) anomalies.push(...(await retireRound(runner, kv, reports)))
    samples.push(await sampleOf(cluster, shop, startedAt))
  }
  if (anomalies.length === 0) await shop.finish()
  if (anomalies.length === 0) anomalies.push(...risingMeasures(samples))
  for (const anomaly of anomalies) console.log(`ANOMALY ${anomaly}`)
  if (anomalies.length > 0) sandbox.keep()
  writeFileSync(plot, await plotSamples(samples, 'The two nodes that never restart'))
  console.log(`beside the rounds: ${JSON.stringify(shop.counts)}`)
  const tookMs = performance.now() - startedAt
  const skipped = new Map<string, string>()
  console.log(formatSummary({ reports, skipped, anomalies, options, usesNamespaces, tookMs }))
  return anomalies.length === 0 ? 0 : 1
}

/** Returns the lost writes of the round whose keys it deletes. */
async function retireRound(
  runner: RoundRunner,
  kv: KeyMesh,
  reports: RoundReport[]
): Promise<string[]> {
  const number = reports.length - 1 - ROUNDS_KEPT
  const report = reports[number]
  if (report === undefined) return []
  const lost = await runner.findLostWrites([report])
  await kv.clear({ prefix: `r${number}/`, timeout: 60_000 })
  reports[number] = { ...report, acknowledged: [] }
  return lost
}

async function sampleOf(cluster: TortureCluster, shop: Shop, startedAt: number): Promise<Sample> {
  shop.latencies = new Latencies()
  await wait(CALM_MS)
  const largest = (of: (pid: number, node: number) => number): number =>
    Math.max(...SPARED.map((node) => of(cluster.at(node).pid, node)))
  const sample = {
    minute: (performance.now() - startedAt) / 60_000,
    memoryMib: largest(privateBytes) / MIB,
    diskMib: largest((_, node) => usedBytes(cluster.data(node))) / MIB,
    openFiles: largest((pid) => readdirSync(`/proc/${pid}/fd`).length),
    p99Ms: shop.latencies.at(0.99)
  }
  console.log(
    Object.entries(sample)
      .map(([name, value]) => `${name} ${whole(value)}`)
      .join(', ')
  )
  return sample
}
