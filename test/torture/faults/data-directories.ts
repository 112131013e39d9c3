import { cpSync, renameSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as wait } from 'node:timers/promises'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import { pick, shuffled } from '../../../src/testing/simulation/draws.ts'
import type { TortureCluster } from '../cluster.ts'
import { ALWAYS_SUPPORTED, type Fault, type FaultContext } from './fault.ts'
import { ExtraNode } from './membership.ts'

const CALLS = 100
const CALLS_MS_MAX = 60_000
/** The time within which a starting node must be admitted or rejected. */
const ADMISSION_MS_MAX = 60_000
const POLL_MS = 100

/** Starts a second node on a copy of a data directory. The cluster must reject that node. */
export const duplicateNode: Fault = {
  name: 'twin',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { cluster, random, log } = context
    const victim = pick(random, cluster.all)
    const copy = join(cluster.options.directory, 'twin')
    await takeCopy(context, victim, copy)
    cluster.start(victim)
    const problem = await cluster.waitUntilHealthy()
    if (problem !== undefined)
      return [`the cluster is unhealthy after a data directory was copied: ${problem}`]
    log(`start a duplicate of node ${victim} on a copy of its data`)
    const endpoint = cluster.options.nodes
    const process = cluster.startAs({ endpoint, data: copy, name: 'twin', node: -1 })
    return await expectRejection(cluster, { process, copy })
  }
}

/** Restores an outdated copy of a data directory. The other nodes must reject it. */
export const restoreOldData: Fault = {
  name: 'stale',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { cluster, random, log, workload } = context
    const victim = pick(random, cluster.all)
    const [copy, newest] = ['old', 'newest'].map((name) => join(cluster.options.directory, name))
    await takeCopy(context, victim, copy as string)
    cluster.start(victim)
    const problem = await cluster.waitUntilHealthy()
    if (problem !== undefined)
      return [`the cluster is unhealthy after a data directory was copied: ${problem}`]
    await workload.waitForCalls(CALLS, CALLS_MS_MAX)
    await cluster.kill(victim)
    renameSync(cluster.data(victim), newest as string)
    renameSync(copy as string, cluster.data(victim))
    if (random.below(2) === 0) await restartOthers(context, victim)
    log(`restore an outdated copy of the data of node ${victim}`)
    const process = cluster.start(victim)
    const problems = await expectRejection(cluster, { process, copy: cluster.data(victim) })
    renameSync(newest as string, cluster.data(victim))
    return problems
  }
}

/** Swaps the data directories, and with them the identities, of two nodes. */
export const swapData: Fault = {
  name: 'swap',
  skipReason: ALWAYS_SUPPORTED,
  inject: async ({ cluster, random, log }) => {
    const [a = 0, b = 1] = shuffled(random, cluster.all)
    log(`nodes ${a} and ${b} swap their data`)
    await cluster.kill(a, b)
    const aside = join(cluster.options.directory, 'aside')
    renameSync(cluster.data(a), aside)
    renameSync(cluster.data(b), cluster.data(a))
    renameSync(aside, cluster.data(b))
    return []
  }
}

/** Starts a node on the data of another cluster. The node must exit with an explanation. */
export const useForeignData: Fault = {
  name: 'foreign',
  skipReason: ALWAYS_SUPPORTED,
  inject: async ({ cluster, random, log }) => {
    const victim = pick(random, cluster.all)
    const endpoint = cluster.options.nodes
    const [data = '', own = ''] = ['foreign', 'own'].map((it) =>
      join(cluster.options.directory, it)
    )
    const alone = cluster.startAs({ endpoint, data, name: 'foreign', node: -1, isStandalone: true })
    cluster.allowExit(alone, 'SIGKILL')
    await alone.ready(ADMISSION_MS_MAX)
    alone.kill('SIGKILL')
    await Promise.all([alone.exited(), cluster.kill(victim)])
    log(`start node ${victim} on the data of another cluster`)
    renameSync(cluster.data(victim), own)
    renameSync(data, cluster.data(victim))
    const process = cluster.start(victim)
    cluster.allowExit(process, 2, 'SIGKILL')
    const exitStatus = await Promise.race([
      process.exited(),
      wait(ADMISSION_MS_MAX, 'still running')
    ])
    process.kill('SIGKILL')
    await process.exited()
    rmSync(cluster.data(victim), { recursive: true })
    renameSync(own, cluster.data(victim))
    if (exitStatus === 2 && /^keymesh: .*belongs to cluster/m.test(process.log)) return []
    return [
      `a node with another cluster's data was not rejected ` +
        `(${exitStatus}):\n${process.log.slice(-1_500)}`
    ]
  }
}

/**
 * Restarts a node without its data; it must join with a new identity and serve. Then the original
 * data is restored and the new identity is removed.
 */
export const wipe: Fault = {
  name: 'wipe',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { cluster, random, log, workload } = context
    const victim = pick(random, cluster.all)
    const [aside = '', spare = ''] = ['aside', 'spare'].map((it) =>
      join(cluster.options.directory, it)
    )
    const [before] = (await cluster.ids()).slice(victim)
    await cluster.kill(victim)
    log(`wipe the data of node ${victim}`)
    renameSync(cluster.data(victim), aside)
    const process = cluster.start(victim)
    const isReady = await becomesReady(process)
    const [after] = (await cluster.ids()).slice(victim)
    const serves = await workload.waitForCalls(CALLS, CALLS_MS_MAX)
    await cluster.kill(victim)
    renameSync(cluster.data(victim), spare)
    renameSync(aside, cluster.data(victim))
    cluster.start(victim)
    const problems = await new ExtraNode(context, spare).remove()
    if (!isReady) return [`a node without its data is not ready:\n${process.log.slice(-1_500)}`]
    if (after === before) return [`a wiped node reused its id ${before}`]
    return serves ? problems : ['the cluster stopped serving after a node was wiped']
  }
}

/** Kills the node and copies its data, in random order. */
async function takeCopy(
  { cluster, random }: FaultContext,
  node: number,
  copy: string
): Promise<void> {
  if (random.below(2) === 0) {
    cpSync(cluster.data(node), copy, { recursive: true })
    await cluster.kill(node)
    return
  }
  await cluster.kill(node)
  cpSync(cluster.data(node), copy, { recursive: true })
}

async function restartOthers({ cluster, log }: FaultContext, victim: number): Promise<void> {
  const others = cluster.all.filter((node) => node !== victim)
  log(`kill -9 ${others.join(', ')}`)
  await cluster.kill(...others)
  for (const node of others) cluster.start(node)
}

/** Checks that `process` logs a rejection and never becomes ready. Deletes `copy` afterwards. */
async function expectRejection(
  cluster: TortureCluster,
  { process, copy }: { process: NodeProcess; copy: string }
): Promise<string[]> {
  cluster.allowExit(process, 'SIGKILL', 2)
  const isAdmitted = await becomesReady(process)
  const { log } = process
  process.kill('SIGKILL')
  await process.exited()
  rmSync(copy, { recursive: true })
  if (isAdmitted) return [`a node on a copy of its data became ready:\n${log.slice(-1_500)}`]
  if (hasRejection(log)) return []
  return [`a node on a copy of its data logged no rejection:\n${log.slice(-1_500)}`]
}

/** Waits until the node is ready (true), or logs a rejection or times out (false). */
async function becomesReady(process: NodeProcess): Promise<boolean> {
  let isReady = false
  const ready = process.ready(ADMISSION_MS_MAX).then(
    () => {
      isReady = true
    },
    () => undefined
  )
  const end = performance.now() + ADMISSION_MS_MAX
  while (!isReady && !hasRejection(process.log) && performance.now() < end) {
    await Promise.race([ready, wait(POLL_MS)])
  }
  return isReady
}

const hasRejection = (log: string): boolean => /"msg":"refused by peer"|^keymesh: /m.test(log)
