import type { Random } from '../../src/base/platform/random.ts'
import { groupOfPartition } from '../../src/base/protocol/ids.ts'
import { pick, shuffled } from '../../src/testing/simulation/draws.ts'
import type { Backups } from './backups.ts'
import type { Cluster } from './cluster.ts'
import { damageGroups } from './damage.ts'
import type { Load, Progress } from './load.ts'
import { fillDisk, removeQuota } from './quotas.ts'
import { waitUntil } from './wait-until.ts'

export interface StepContext {
  readonly cluster: Cluster
  readonly load: Load
  readonly backups: Backups
  readonly random: Random
  readonly log: (message: string) => void
}

/** A step begins and ends with all nodes running. Afterwards, everything is read and checked. */
export interface Step {
  readonly name: string
  /** Its share of the written bytes, relative to the other steps. */
  readonly weight: number
  readonly run: (context: StepContext, bytes: number) => Promise<void>
}

/** The minimum. A move then lasts for a whole step, and so does the view of its sender. */
const SLOW_BYTES_PER_SECOND = 64 * 1024
const FAST_BYTES_PER_SECOND = 1024 ** 3
const RESTORED_BYTES_AT_KILL = 1_000_000
/** A cycle ends with a restore, which also bounds the history in the model. */
const CYCLE_MEGABYTES = 2_500
const USED_DISK_SHARE = 0.7
/** The share of a disk that is written while it is that full. */
const WRITTEN_DISK_SHARE = 0.05

const fill: Step = {
  name: 'write without faults',
  weight: 1,
  run: ({ load }, bytes) => load.during(bytes, (progress) => progress(1))
}

const join: Step = {
  name: 'a node joins',
  weight: 4,
  run: (context, bytes) => {
    const { cluster } = context
    return moveSlowly(context, bytes, () => cluster.start(cluster.nodes.all.length))
  }
}

const drain: Step = {
  name: 'a node drains',
  weight: 4,
  run: async (context, bytes) => {
    const { cluster, random, load, log } = context
    const node = pick(random, cluster.nodes.all)
    await moveSlowly(context, 0.8 * bytes, () => cluster.drain(node))
    // Node 0 has the bootstrap flags, so it cannot rejoin without data.
    const isReplaced = node > 0 && random.below(3) > 0
    log(`node ${node} is empty; ${isReplaced ? 'replace it with a new node' : 'undrain it'}`)
    await load.during(0.2 * bytes, async () => {
      await (isReplaced ? cluster.replace(node) : cluster.undrain(node))
      await cluster.waitForMoves()
    })
  }
}

const restart: Step = {
  name: 'the nodes restart one by one',
  weight: 3,
  run: ({ cluster, random, load, log }, bytes) =>
    load.during(bytes, async (progress) => {
      const nodes = shuffled(random, cluster.nodes.all)
      for (const [i, node] of nodes.entries()) {
        await progress(i / (nodes.length + 1))
        log(`restart node ${node}`)
        await cluster.stop(node)
        await cluster.start(node)
      }
    })
}

const killAll: Step = {
  name: 'all nodes are killed',
  weight: 2,
  run: (context, bytes) =>
    context.load.during(bytes, async (progress) => {
      await progress(0.3)
      await killAndStart(context, context.cluster.nodes.all)
    })
}

const damage: Step = {
  name: 'bytes flip on all nodes, whose disks are 70 % full',
  weight: 0.25,
  run: async (context, bytes) => {
    const { cluster, load, log } = context
    const { all } = cluster.nodes
    const directories = all.map((node) => cluster.nodes.data(node))
    const fillDisks = () => Math.min(...directories.map((data) => fillDisk(data, USED_DISK_SHARE)))
    if (!(await cluster.hasScrubs())) return log('skipped, because this build does not scrub')
    const summary = await cluster.expectRepairs(async () => {
      const flips = await stopAndDamage(context)
      fillDisks()
      await cluster.start(...all)
      await load.checkAll()
      // The logs have shrunk to fit the disks.
      const diskBytes = fillDisks()
      for (const flip of flips) flip()
      await load.during(Math.min(bytes, WRITTEN_DISK_SHARE * diskBytes), (progress) => progress(1))
    })
    log(summary)
    await cluster.stop(...all)
    for (const data of directories) removeQuota(data)
    await cluster.start(...all)
  }
}

const restore: Step = {
  name: 'restore the last backup',
  weight: 0,
  run: ({ backups, load }) => backups.restore(load)
}

const restoreAndKill: Step = {
  name: 'restore the last backup, while a node is killed',
  weight: 0,
  run: async (context) => {
    const { cluster, backups, load, random } = context
    const victim = pick(random, cluster.nodes.all)
    const killAt = (await cluster.loggedBytes(victim)) + RESTORED_BYTES_AT_KILL
    let isDone = false
    const restoring = backups.restore(load).then(() => {
      isDone = true
    })
    const killing = waitUntil(async () =>
      isDone || (await cluster.loggedBytes(victim)) > killAt ? undefined : 'nothing is restored'
    ).then(() => killAndStart(context, [victim]))
    await Promise.all([restoring, killing])
  }
}

export const SHORT_STEPS: readonly Step[] = [fill, join, restore]

export function longSteps(random: Random, megabytes: number): Step[] {
  const cycle = (): Step[] => [
    ...shuffled(random, [drain, restart, killAll, damage]),
    restoreAndKill,
    fill
  ]
  const cycles = Array.from({ length: Math.ceil(megabytes / CYCLE_MEGABYTES) }, cycle)
  return [fill, join, ...cycles.flat()]
}

/**
 * Starts moves with `begin`, and writes most of `bytes` before they may finish. Meanwhile a backup
 * is taken and a node is killed.
 */
async function moveSlowly(context: StepContext, bytes: number, begin: () => Promise<void>) {
  const { cluster, load, backups, random, log } = context
  const [backupAt, killAt] = [0.2 + random.below(60) / 100, 0.6 + random.below(30) / 100]
  const victim = random.below(cluster.nodes.options.nodes + 1)
  const kill = async (progress: Progress): Promise<void> => {
    await progress(killAt)
    await killAndStart(context, [victim])
  }
  const backUp = async (progress: Progress): Promise<void> => {
    await progress(backupAt)
    await backups.create()
    log('a backup is done')
  }
  await cluster.setMoveRate(SLOW_BYTES_PER_SECOND)
  await begin()
  log(`slow moves have begun, from node ${(await cluster.waitForSenders()).join(', ')}`)
  await load.during(0.9 * bytes, (progress) => Promise.all([kill(progress), backUp(progress)]))
  await load.checkAll()
  await cluster.setMoveRate(FAST_BYTES_PER_SECOND)
  await load.during(0.1 * bytes, () => cluster.waitForMoves())
  log('the moves are done')
}

/** Damages each partition on one of its nodes, and returns the functions that damage it further. */
async function stopAndDamage({ cluster, random }: StepContext): Promise<(() => void)[]> {
  const { partitions } = await cluster.waitForMoves()
  const ids = await cluster.nodes.ids()
  await cluster.stop(...cluster.nodes.all)
  const victims = partitions.map(({ replicas }, partition) => {
    const holders = replicas.map(({ node }) => ids.indexOf(node)).sort()
    return { node: holders[partition % holders.length] as number, partition }
  })
  const flips: (() => void)[] = []
  for (const [node, own] of Map.groupBy(victims, (one) => one.node)) {
    const groups = own.map(({ partition }) => groupOfPartition(partition))
    flips.push(await damageGroups(cluster.nodes.data(node), groups, random))
  }
  return flips
}

async function killAndStart({ cluster, log }: StepContext, nodes: readonly number[]) {
  log(`kill node ${nodes.join(', ')}`)
  await cluster.nodes.kill(...nodes)
  await cluster.start(...nodes)
}
