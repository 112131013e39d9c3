import { setTimeout as wait } from 'node:timers/promises'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { seededRandom } from '../../src/base/platform/random.ts'
import { recount } from '../support/files/workload.ts'
import { TortureCluster } from '../torture/cluster.ts'
import { drawLogs } from '../torture/faults/logs.ts'
import { Backups } from './backups.ts'
import { type Build, loadBuild } from './build.ts'
import { Cluster } from './cluster.ts'
import { Content } from './content.ts'
import { Load } from './load.ts'
import { Anomaly, Model } from './model.ts'
import { type Options, replayCommand } from './options.ts'
import { compareReplicas } from './replicas.ts'
import { longSteps, SHORT_STEPS, type StepContext } from './steps.ts'
import { waitUntil } from './wait-until.ts'
import { RedisConnection } from './workloads/redis-connection.ts'
import { CALL_MS_MAX, type WorkloadContext } from './workloads/workload.ts'

const LONG_TOPOLOGY = { nodes: 3, replicas: 3, partitions: 8 }
/** Most bytes are written while the second node is still joining, and so are stored only once. */
const SHORT_TOPOLOGY = { nodes: 1, replicas: 2, partitions: 2 }
/** The part of the written bytes that is stored at any time. */
const LIVE_SHARE = 1 / 16
const MONITOR_MS = 500
/** Longer than the pauses of background work, such as deleting the pages of a collection. */
const IDLE_MS = 1_200

/** Returns the exit code. After a failure, the sandbox keeps its files. */
export async function testRealSize(sandbox: Sandbox, options: Options): Promise<number> {
  const { isShort } = options
  const build = await loadBuild(options.checkout)
  const topology = isShort ? SHORT_TOPOLOGY : LONG_TOPOLOGY
  const clusterOptions = { ...topology, program: build.program, hasSmallBuffers: isShort }
  const cluster = await Cluster.create(sandbox, clusterOptions)
  console.log(replayCommand(options))
  try {
    await Promise.race([run(cluster, build, options), monitor(cluster)])
    cluster.checkProcesses()
    return 0
  } catch (error) {
    if (sandbox.isDisposing) throw error
    sandbox.keep()
    console.log('ANOMALY', error instanceof Anomaly ? error.message : error)
    console.log(`data and logs: ${sandbox.directory}\nreplay: ${replayCommand(options)}`)
    return 1
  }
}

/** Rejects as soon as a node fails. */
async function monitor(cluster: Cluster): Promise<never> {
  for (;;) {
    await wait(MONITOR_MS)
    cluster.checkProcesses()
  }
}

async function run(cluster: Cluster, build: Build, options: Options): Promise<void> {
  const { seed, megabytes, isShort } = options
  const random = seededRandom(seed)
  await cluster.bootstrap()
  const { clusterKey } = TortureCluster
  const { connect, bytes: codec } = build.client
  const kv = await connect({ seeds: cluster.nodes.seeds, clusterKey, codec, timeout: CALL_MS_MAX })
  const [model, content] = [new Model(), new Content(seed)]
  const workload = { kv, model, content, liveBytes: LIVE_SHARE * megabytes * 1e6 }
  const connectRedis = () => new RedisConnection(() => cluster.redisAddresses)
  const load = await Load.open(workload, build, random.fork('load'), connectRedis)
  const log = (message: string): void => {
    const seconds = (performance.now() / 1_000).toFixed(1).padStart(6)
    console.log(`${seconds} s ${(load.bytes() / 1e6).toFixed(0).padStart(6)} MB  ${message}`)
  }
  const backups = new Backups(build.program, cluster, model)
  const context = { cluster, load, backups, random: random.fork('faults'), log }
  const steps = isShort ? SHORT_STEPS : longSteps(random.fork('steps'), megabytes)
  const weights = steps.reduce((sum, { weight }) => sum + weight, 0)
  const logsRandom = random.fork('logs')
  // The logs split and merge during the step.
  const changeLogs = async (): Promise<void> => {
    const logs = drawLogs(logsRandom, cluster.nodes.options.partitions)
    log(`set logs to ${logs}`)
    await cluster.setLogs(logs)
  }
  for (const step of steps) {
    if (await cluster.hasSharedLogs()) await changeLogs()
    log(step.name)
    await step.run(context, (megabytes * 1e6 * step.weight) / weights)
    // A restore has just read everything.
    if (step.weight > 0) await load.checkAll()
  }
  if (load.counts.completeWatches === 0) throw new Anomaly('every watch ended with `compacted`')
  await checkEnd(context, workload, build)
  console.log(formatSummary(load, model))
}

async function checkEnd(
  { cluster, load, log }: StepContext,
  { kv }: WorkloadContext,
  build: Build
) {
  const { nodes } = cluster
  const { files, redis } = load.workloads
  redis.close()
  log('collect the unused chunks of files')
  await waitUntil(async () => ((await files.collect()) ? undefined : 'unused chunks remain'))
  await recount(kv.namespace('', { codec: build.client.json() }))
  log('restart all nodes')
  await cluster.stop(...nodes.all)
  await cluster.start(...nodes.all)
  await Promise.all([load.checkAll(), cluster.waitUntilIdle(IDLE_MS)])
  await kv.close()
  const { partitions } = await cluster.waitForMoves()
  const ids = await nodes.ids()
  await cluster.stop(...nodes.all)
  log('compare the replicas')
  const rows = await compareReplicas(
    partitions.map(({ replicas }) => replicas.map(({ node }) => nodes.data(ids.indexOf(node))))
  )
  log(`the replicas are equal in all ${rows} rows`)
}

function formatSummary(load: Load, model: Model): string {
  const { scans, events, watches, completeWatches } = load.counts
  const written = Object.entries(load.workloads).map(
    ([name, workload]) => `${name} ${(load.bytes(workload) / 1e6).toFixed(1)}`
  )
  return [
    `MB written: ${written.join(', ')}`,
    `${load.workloads.redis.retries} Redis scripts were sent again`,
    `${completeWatches} of ${watches} watches ran to the end; the others were compacted`,
    `no anomaly in ${model.checks} reads of items, ${scans} scans and ${events} watch events`
  ].join('\n')
}
