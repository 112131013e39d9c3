import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { fixedPorts, type ProcessCluster } from '../../../cluster/process-cluster.ts'
import { longTest } from '../../long-test.ts'
import { scaled } from '../../scale.ts'
import { ClientLoad } from '../../support/processes/client-load.ts'
import { BIN, runCommand } from '../../support/processes/command.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { CURRENT_BUILD, LATEST_RELEASE, releasedBuild } from '../../support/processes/released.ts'
import { CLUSTER, fixtureOf, unpack } from './fixtures.ts'

// Runs nodes and clients of the previous release together with the current build.
// test/torture/updates.ts tests a complete rolling update, a rollback and the cluster upgrade.

const CURRENT = CURRENT_BUILD.module('client/index.js')

/** Allows for a busy machine. */
const LONG_TIMEOUT = ['--timeout', '60s']

const sandbox = new NodeSandbox()
afterAll(() => sandbox[Symbol.asyncDispose]())

const isMissing = releasedBuild(LATEST_RELEASE) === undefined

describe.skipIf(isMissing)('from the latest release', () => {
  // This code also runs when the suite is skipped.
  const released = releasedBuild(LATEST_RELEASE)
  const program = released?.program ?? ''
  const client = released?.module('client/index.js') ?? ''
  let cluster: ProcessCluster
  let load: ClientLoad

  beforeAll(async () => {
    cluster = await sandbox
      .cluster({
        name: 'latest',
        partitions: 8,
        logs: 2,
        program: released?.programUrl ?? '',
        portsOf: await fixedPorts(3)
      })
      .start()
    load = await ClientLoad.start(client, cluster.seeds, scaled(150, 0))
  })
  afterAll(() => Promise.all(cluster.nodes.map((_, i) => cluster.kill(i))))

  test('one of three nodes is updated under load', async () => {
    await load.waitForCalls(100)
    await cluster.update(1, BIN)
    await load.waitForCalls(100)
    expect(load.failures).toEqual([])
  })

  test('an upgrade is rejected', async () => {
    const [seed = ''] = cluster.seeds
    const { code, stderr } = await runCommand([
      'cluster',
      'upgrade',
      '--seed',
      seed,
      ...LONG_TIMEOUT
    ])
    expect([code, stderr]).toEqual([1, expect.stringMatching(/runs version 7.*\(too_few_nodes\)/)])
  })

  longTest('the node is rolled back under load', async () => {
    await cluster.update(1, program)
    await load.waitForCalls(100)
    expect(load.failures).toEqual([])
  })

  test('all nodes are updated under load, and the cluster is upgraded', async () => {
    for (const node of cluster.nodes.keys()) {
      await cluster.update(node, BIN)
      await load.waitForCalls(50)
    }
    const upgrade = ['cluster', 'upgrade', '--seed', cluster.seeds.join(), ...LONG_TIMEOUT]
    expect(await runCommand(upgrade)).toMatchObject({ code: 0 })
    await load.waitForCalls(100)
  }, 300_000)

  test('no call failed and no acknowledged write was lost', async () => {
    await load.stop()
    expect(load.failures).toEqual([])
    const { seeds } = cluster
    expect(await load.lost(client, seeds)).toEqual([])
    expect(await load.lost(CURRENT, seeds)).toEqual([])
  })
})

longTest(
  'the current command says what to do if the nodes serve an older cluster',
  async ({ skip }) => {
    const { program, programUrl } = releasedBuild(LATEST_RELEASE) ?? skip()
    unpack(fixtureOf(LATEST_RELEASE - 1, 'cluster.tar.zst'), sandbox.directory)
    const cluster = sandbox.cluster({ ...CLUSTER, program: programUrl })
    await cluster.restartExited()
    const args = ['--seed', cluster.seeds.join(), ...LONG_TIMEOUT]
    const advice = /runs version 6.*"keymesh cluster upgrade" with the program that the nodes run/
    expect((await runCommand(['put', 'k', 'v', ...args])).stderr).toMatch(advice)
    await runCommand(['cluster', 'upgrade', ...args], { program })
    expect(await runCommand(['put', 'k', 'v', ...args])).toMatchObject({ code: 0 })
  }
)
