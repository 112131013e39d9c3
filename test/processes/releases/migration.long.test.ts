import { expect, test } from 'vitest'
import { fixedPorts, type ProcessCluster } from '../../../cluster/process-cluster.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { partitionOf } from '../../../src/base/protocol/partitioning.ts'
import { ClientLoad } from '../../support/processes/client-load.ts'
import { runCommand } from '../../support/processes/command.ts'
import { metric, NodeSandbox, put } from '../../support/processes/harness.ts'
import { ALL_RELEASES, CURRENT_BUILD, releasedBuild } from '../../support/processes/released.ts'

// The current build takes over the real directories of each release after SIGKILL of all nodes, in
// the middle of a move and of prepared transactions, with a member down and a further kill at its
// start. test/simulation/migration.slow.test.ts chooses the exact moments.

const NODES = [0, 1, 2, 3]
const DRAINED = 3
/** With fewer, the placement can be so uneven that `partialMajority` finds no plan. */
const PARTITIONS = [0, 1, 2, 3, 4, 5, 6, 7]
/** Their copy outlasts the old cluster, at the rate below. */
const LARGE_KEYS = Array.from({ length: 16 }, (_, i) => keyIn(i % PARTITIONS.length, `large${i}-`))
const LARGE_VALUE = 'x'.repeat(500_000)

/** More than the transfers of ClientLoad can have prepared at a time. */
const INTENTS_MIN = 16
const TIMEOUT = ['--timeout', '60s']
const WAIT = { timeout: 120_000 }

const killAll = (cluster: ProcessCluster) => Promise.all(NODES.map((i) => cluster.kill(i)))

/** Starts the current build on the nodes, and resolves when they are ready. */
const update = (cluster: ProcessCluster, nodes: readonly number[]) =>
  Promise.all(nodes.map((i) => cluster.restart(i, CURRENT_BUILD.programUrl)))

const pairsOf = (all: readonly number[]) =>
  all.flatMap((a, i) => all.slice(i + 1).map((b) => [a, b] as const))

/**
 * Finds two nodes, and the partitions of transactions that stay prepared if only these run. The
 * lowest partition coordinates, and the others prepare in ascending order. So the first two need a
 * majority, and a later one must lack it. The running move can invalidate some of these plans.
 */
async function partialMajority(cluster: ProcessCluster) {
  const { partitions } = await cluster.status(0)
  const votes = (i: number, partition: number) =>
    partitions[partition]?.replicas.some(({ node, voter }) => voter && node === cluster.ids[i])
  const choices = pairsOf(NODES).map((survivors) => {
    const isServed = (partition: number) => survivors.every((i) => votes(i, partition))
    const plans = pairsOf(PARTITIONS.filter(isServed))
      .map(([anchor, prepared]) => [anchor, ...PARTITIONS.slice(prepared)])
      .filter((plan) => !plan.every(isServed))
    return { survivors, plans }
  })
  return choices.reduce((best, one) => (one.plans.length > best.plans.length ? one : best))
}

function keyIn(partition: number, prefix: string): string {
  for (let i = 0; ; i++)
    if (partitionOf(utf8(prefix + i), PARTITIONS.length) === partition) return prefix + i
}

/** A node sends no transaction until each of its partitions has answered it once. */
async function contactPartitions({ urls }: ProcessCluster): Promise<void> {
  const writes = urls.flatMap((url) => PARTITIONS.map((one) => put(url, keyIn(one, 'first'), '')))
  for (const { status } of await Promise.all(writes)) expect(status).toBe(200)
}

/** Returns a function that reads the status of the drained node. */
async function beginSlowDrain(cluster: ProcessCluster) {
  const drainedId = cluster.ids[DRAINED] ?? ''
  const drained = async () => (await cluster.status(0)).nodes.find(({ id }) => id === drainedId)
  expect((await drained())?.replicas).toBeGreaterThan(0)
  await cluster.run('cluster', 'set', 'move-rate', '64KiB', ...TIMEOUT)
  // Version 1 moves these partitions faster than that rate.
  await cluster.run('cluster', 'set', 'moves', '1', ...TIMEOUT)
  await cluster.run('cluster', 'drain', drainedId, ...TIMEOUT)
  await expect.poll(async () => (await cluster.status(0)).moves.running).toBeGreaterThan(0)
  return drained
}

/**
 * Kills all nodes while transactions are prepared in some partitions and wait for others. Returns
 * the keys of each transaction.
 */
async function killWhilePrepared(cluster: ProcessCluster): Promise<string[][]> {
  const { survivors, plans } = await partialMajority(cluster)
  const url = cluster.urls[survivors[0]]
  await Promise.all(NODES.filter((i) => !survivors.includes(i)).map((i) => cluster.kill(i)))
  const transactions: string[][] = []
  const requests: Promise<unknown>[] = []
  const sendMore = (): Promise<number> => {
    const plan = plans[transactions.length % plans.length] ?? expect.unreachable('there is no plan')
    const keys = [...plan, ...plan].map((one, i) => keyIn(one, `open${transactions.length}-${i}-`))
    transactions.push(keys)
    const body = JSON.stringify({ ops: keys.map((key) => ({ put: key, value: 'open' })) })
    // The kill ends the request.
    requests.push(Promise.allSettled([fetch(`${url}/v1/txn`, { method: 'POST', body })]))
    return metric(url, 'keymesh_transaction_intents')
  }
  await expect.poll(sendMore, WAIT).toBeGreaterThan(INTENTS_MIN)
  await killAll(cluster)
  await Promise.all(requests)
  return transactions
}

/** Expects that each transaction has written all of its keys or none, and holds none any more. */
async function expectEnded(url: string, transactions: readonly string[][]): Promise<void> {
  for (const keys of transactions) {
    const statuses = new Set<number>()
    for (const key of keys) statuses.add((await fetch(`${url}/v1/kv/${key}?timeout=60000`)).status)
    expect([[200], [404]], keys.join()).toContainEqual([...statuses])
  }
  await expect.poll(() => metric(url, 'keymesh_transaction_intents'), WAIT).toBe(0)
}

test.for(ALL_RELEASES)(
  'a killed cluster of version %i is taken over',
  { timeout: 600_000 },
  async (version, { skip }) => {
    const release = releasedBuild(version) ?? skip()
    await using sandbox = new NodeSandbox()
    const options = {
      nodes: NODES.length,
      partitions: PARTITIONS.length,
      portsOf: await fixedPorts(NODES.length)
    }
    const cluster = await sandbox.cluster({ ...options, program: release.programUrl }).start()
    // Separate logs on different nodes let some partitions lose their majority before others.
    if (version >= 4) await cluster.run('cluster', 'set', 'placement', 'partitions', ...TIMEOUT)
    if (version >= 3) await cluster.setLogs(PARTITIONS.length)
    const [url = ''] = cluster.urls
    const run = async (...args: string[]): Promise<void> => {
      const result = await runCommand([...args, '--seed', cluster.seeds.join(), ...TIMEOUT])
      expect(result.code, result.stderr).toBe(0)
    }
    for (const key of LARGE_KEYS) expect((await put(url, key, LARGE_VALUE)).status).toBe(200)
    await contactPartitions(cluster)
    const client = release.module('client/index.js')
    const load = await ClientLoad.start(client, cluster.seeds, 20)
    await load.waitForCalls(50)
    const drained = await beginSlowDrain(cluster)
    const transactions = await killWhilePrepared(cluster)

    const starting = update(cluster, [0, 1, 2]).catch((error: unknown) => error)
    const hasBegun = ({ log }: { readonly log: string }) => /upgrading an old cluster/.test(log)
    if (version < 6)
      await expect.poll(() => cluster.nodes.some(hasBegun), { interval: 5 }).toBe(true)
    else await starting
    await killAll(cluster)
    await starting

    await update(cluster, [0, 1, 2])
    expect((await cluster.status(0)).settings.clusterVersion).toBe(6)
    await load.waitForCalls(50)
    expect((await drained())?.replicas).toBeGreaterThan(0)
    await update(cluster, [DRAINED])
    await run('cluster', 'set', 'move-rate', '64MiB')
    await run('cluster', 'set', 'moves', '8')
    await expect.poll(async () => (await drained())?.replicas, WAIT).toBe(0)
    await run('cluster', 'upgrade')
    await load.stop()
    await expectEnded(url, transactions)
    expect(load.failures).toEqual([])
    expect(await load.lost(CURRENT_BUILD.module('client/index.js'), cluster.seeds)).toEqual([])
    for (const key of LARGE_KEYS)
      expect((await (await fetch(`${url}/v1/kv/${key}`)).text()) === LARGE_VALUE, key).toBe(true)
  }
)

test('the current command refuses nodes that serve an older cluster, and says what to do', async ({
  skip
}) => {
  const [old, latest] = [releasedBuild(5) ?? skip(), releasedBuild(6) ?? skip()]
  await using sandbox = new NodeSandbox()
  const options = { nodes: 1, partitions: 2, program: old.programUrl }
  const cluster = await sandbox.cluster(options).start()
  await cluster.update(0, latest.programUrl)
  const args = ['--seed', cluster.seeds.join(), ...TIMEOUT]
  const advice = /runs version 5.*"keymesh cluster upgrade" with the program that the nodes run/
  expect((await runCommand(['put', 'k', 'v', ...args])).stderr).toMatch(advice)
  await runCommand(['cluster', 'upgrade', ...args], { program: latest.program })
  expect(await runCommand(['put', 'k', 'v', ...args])).toMatchObject({ code: 0 })
})
