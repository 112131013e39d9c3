import { expect, test } from 'vitest'
import { fixedPorts, type ProcessCluster } from '../../../cluster/process-cluster.ts'
import { ClientLoad } from '../client-load.ts'
import { runCommand } from '../command.ts'
import { NodeSandbox, put } from '../harness.ts'
import { ALL_RELEASES, CURRENT_BUILD, releasedBuild } from '../released.ts'

// The current build takes over the real directories of each release after SIGKILL of all nodes, in
// the middle of a move and of transactions, with a member down and a further kill at its start.
// test/simulation/migration.test.ts chooses the exact moments.

const NODES = [0, 1, 2, 3]
const DRAINED = 3
/** Their copy takes seconds at the rate below. */
const LARGE_KEYS = Array.from({ length: 12 }, (_, i) => `large${i}`)
const LARGE_VALUE = 'x'.repeat(500_000)

const killAll = (cluster: ProcessCluster) => Promise.all(NODES.map((i) => cluster.kill(i)))

/** Starts the current build on the nodes, and resolves when they are ready. */
const update = (cluster: ProcessCluster, nodes: readonly number[]) =>
  Promise.all(nodes.map((i) => cluster.restart(i, CURRENT_BUILD.programUrl)))

test.for(ALL_RELEASES)(
  'a killed cluster of version %i is taken over',
  { timeout: 600_000 },
  async (version, { skip }) => {
    const release = releasedBuild(version) ?? skip()
    await using sandbox = new NodeSandbox()
    const options = { nodes: NODES.length, partitions: 4, portsOf: await fixedPorts(NODES.length) }
    const cluster = await sandbox.cluster({ ...options, program: release.programUrl }).start()
    const [url = ''] = cluster.urls
    const run = async (...args: string[]): Promise<void> => {
      const result = await runCommand([...args, '--seed', cluster.seeds.join(), '--timeout', '60s'])
      expect(result.code, result.stderr).toBe(0)
    }
    for (const key of LARGE_KEYS) expect((await put(url, key, LARGE_VALUE)).status).toBe(200)
    const client = release.module('client/index.js')
    const load = await ClientLoad.start(client, cluster.seeds, 20)
    await load.waitForCalls(50)
    const drainedId = cluster.ids[DRAINED] ?? ''
    const drained = async () => (await cluster.status(0)).nodes.find(({ id }) => id === drainedId)
    expect((await drained())?.replicas).toBeGreaterThan(0)
    await cluster.run('cluster', 'set', 'move-rate', '1MiB', '--timeout', '60s')
    await cluster.run('cluster', 'drain', drainedId, '--timeout', '60s')
    await expect.poll(async () => (await cluster.status(0)).moves.running).toBeGreaterThan(0)
    await killAll(cluster)

    const starting = update(cluster, [0, 1, 2]).catch((error: unknown) => error)
    const hasBegun = ({ log }: { readonly log: string }) => /upgrading an old cluster/.test(log)
    if (version < 4)
      await expect.poll(() => cluster.nodes.some(hasBegun), { interval: 5 }).toBe(true)
    else await starting
    await killAll(cluster)
    await starting

    await update(cluster, [0, 1, 2])
    expect((await cluster.status(0)).settings.clusterVersion).toBe(4)
    await load.waitForCalls(50)
    await update(cluster, [DRAINED])
    await expect.poll(async () => (await drained())?.replicas, { timeout: 120_000 }).toBe(0)
    await run('cluster', 'upgrade')
    await load.stop()
    expect(load.failures).toEqual([])
    expect(await load.lost(CURRENT_BUILD.module('client/index.js'), cluster.seeds)).toEqual([])
    for (const key of LARGE_KEYS)
      expect((await (await fetch(`${url}/v1/kv/${key}`)).text()) === LARGE_VALUE, key).toBe(true)
  }
)

test('the current command refuses nodes that serve an older cluster, and says what to do', async ({
  skip
}) => {
  const [old, latest] = [releasedBuild(3) ?? skip(), releasedBuild(4) ?? skip()]
  await using sandbox = new NodeSandbox()
  const options = { nodes: 1, partitions: 2, program: old.programUrl }
  const cluster = await sandbox.cluster(options).start()
  await cluster.update(0, latest.programUrl)
  const args = ['--seed', cluster.seeds.join(), '--timeout', '60s']
  const advice = /runs version 3.*"keymesh cluster upgrade" with the program that the nodes run/
  expect((await runCommand(['put', 'k', 'v', ...args])).stderr).toMatch(advice)
  await runCommand(['cluster', 'upgrade', ...args], { program: latest.program })
  expect(await runCommand(['put', 'k', 'v', ...args])).toMatchObject({ code: 0 })
})
