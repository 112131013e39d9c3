import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { Redis } from 'ioredis'
import { describe, expect, test } from 'vitest'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import { PROTOCOL_VERSION } from '../../../src/base/protocol/links/handshake.ts'
import { connect, type KeyMesh, msgpack } from '../../../src/client/index.ts'
import { longTest } from '../../long-test.ts'
import { runCommand } from '../../support/processes/command.ts'
import { metric, NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { CURRENT_BUILD } from '../../support/processes/released.ts'
import {
  ACCOUNTS,
  CLUSTER,
  clockAt,
  type Expected,
  expectedOf,
  fixtureOf,
  keysOfOrder,
  NODES,
  unpack,
  VERSIONS
} from './fixtures.ts'
import { replay } from './replay.ts'
import { checkKeys, withSampleData } from './sample-data.ts'

// The current build opens what each release has left: a cluster whose nodes were killed in the
// middle of their commits, backups, and an archive.

const TEST_MS = 300_000

function sandboxWith(version: number): NodeSandbox {
  const sandbox = new NodeSandbox()
  unpack(fixtureOf(version, 'cluster.tar.zst'), sandbox.directory)
  return sandbox
}

/** Every acknowledged transaction is there, and every other one is whole or absent. */
async function expectTransactions(kv: KeyMesh, acknowledged: readonly number[]): Promise<void> {
  const keys: string[] = []
  for await (const { key } of kv.scan({ prefix: 'order/' })) keys.push(String(key))
  const ids = new Set([...acknowledged, ...keys.map((key) => Number(key.split('/')[1]))])
  expect(keys.toSorted()).toEqual([...ids].flatMap(keysOfOrder).sort())
  const balances = (await kv.getMany(ACCOUNTS)) as number[]
  expect(balances.reduce((sum, balance) => sum + balance)).toBe(0)
}

async function expectContents(cluster: ProcessCluster, kv: KeyMesh, expected: Expected) {
  const { orders, redisKeys, sample, history } = expected
  await expectTransactions(kv, orders)
  await checkKeys(kv)
  await withSampleData(CURRENT_BUILD, cluster.nodes[0], async (data) => {
    await data.checkMediumValue()
    await data.checkKeyIndex()
    if (sample) await data.check(sample.token)
    if (history) await data.checkTokens(history.tokens)
    if (history) await data.checkHistory(history.cursors)
  })
  if (redisKeys === undefined) return
  const redis = new Redis((await cluster.nodes[0]?.listening('redis')) ?? '')
  const found = await Promise.all([redis.dbsize(), redis.get('key7'), redis.lindex('list', -1)])
  redis.disconnect()
  expect(found).toEqual([redisKeys, '7', 'item 1999'])
}

describe.each(VERSIONS)('a killed cluster of version %i', { timeout: TEST_MS }, (version) => {
  const expected = expectedOf(version)

  test('has logs whose commands keep their effect', async () => {
    await using sandbox = sandboxWith(version)
    const replays = await Promise.all(NODES.map((node) => replay(join(sandbox.directory, node))))
    expect(replays).toEqual(expected.replays)
  })

  const opens = version === 1 || version === 6 ? test : longTest
  opens('is taken over and upgraded', async () => {
    await using sandbox = sandboxWith(version)
    const cluster = sandbox.cluster({ ...CLUSTER, preload: clockAt(expected.killedAt) })
    await cluster.restartExited()
    await using kv = await connect({ seeds: cluster.seeds, timeout: READY_MS_MAX })
    await expectContents(cluster, kv, expected)
    const intents = () =>
      Promise.all(cluster.urls.map((url) => metric(url, 'keymesh_transaction_intents')))
    await expect.poll(intents, { timeout: READY_MS_MAX }).toEqual([0, 0, 0])
    await kv.batch(ACCOUNTS.map((increment, i) => ({ increment, by: i === 0 ? -3 : 1 })))

    await cluster.run('cluster', 'upgrade', '--timeout', '60s')
    expect((await cluster.status(0)).settings.clusterVersion).toBe(PROTOCOL_VERSION)
    await expectContents(cluster, kv, expected)
    // Version 1 did not mark counters, so msgpack decodes the ASCII digit.
    const counter = await kv.namespace('', { codec: msgpack() }).get('counter')
    expect(counter).toBe(version === 1 ? '8'.charCodeAt(0) : 8)
    const fence = { key: 'lock', token: expected.lockToken }
    expect(await kv.increment('counter', 1, { fence })).toMatchObject({ value: 9 })
    for (const url of cluster.urls)
      expect(await metric(url, 'keymesh_damage_reports_total')).toBe(0)
    const { sample, history } = expected
    if (sample === undefined) return

    await withSampleData(CURRENT_BUILD, cluster.nodes[0], async (data) => {
      if (history) await data.checkOrigins(history.cursors, version >= 5)
      await data.checkJobs()
    })
    const leased = { value: 'leased', revision: sample.leasedRevision }
    expect(await kv.getEntry('lock')).toMatchObject(leased)
    await fetch(`${cluster.urls[0]}/v1/locks/lock?token=${fence.token}`, { method: 'DELETE' })
    expect(await kv.get('lock')).toBeUndefined()
  })

  longTest('is recovered from the disk of one node', async () => {
    await using sandbox = sandboxWith(version)
    const cluster = sandbox.cluster({ ...CLUSTER, nodes: 1 })
    const recovery = await runCommand(['recover', '--data', cluster.directoryOf(0)])
    expect(recovery.code, recovery.stderr).toBe(0)
    await cluster.restartExited()
    await using kv = await connect({ seeds: cluster.seeds, timeout: READY_MS_MAX })
    await expectTransactions(kv, expected.orders)
    await checkKeys(kv)
  })
})

const SOURCES = VERSIONS.flatMap((version) =>
  ['increment.backup', 'archive']
    .filter((name) => existsSync(fixtureOf(version, name)))
    .map((name) => [version, name] as const)
)

test.each(SOURCES)('version %i: its %s is restored', async (version, name) => {
  await using sandbox = new NodeSandbox()
  const partitions = name === 'archive' ? 8 : 4
  const cluster = await sandbox.cluster({ ...CLUSTER, nodes: 1, partitions }).start()
  await cluster.run('restore', fixtureOf(version, name), '--timeout', '60s')
  const token = readFileSync(fixtureOf(version, 'sample-token.txt'), 'utf8')
  await withSampleData(CURRENT_BUILD, cluster.nodes[0], async (data) => {
    await data.check(token)
    if (version >= 5) await data.checkMediumValue()
  })
})
