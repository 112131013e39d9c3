import { randomBytes } from 'node:crypto'
import { expect, onTestFinished, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import { connect, type KeyMesh } from '../../../src/client/index.ts'
import { RedisConnection } from '../../real-size/workloads/redis-connection.ts'
import { scaled } from '../../scale.ts'
import { rawOf } from '../../support/backup/stores-fixture.ts'
import { type AuditedMoment, HistoryAudit } from '../../support/history/audit.ts'
import { HistoryLoad, LIVE } from '../../support/history/load.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { range } from '../../support/tables/bank.ts'
import { countSets, isSettled } from '../../torture/layout.ts'

// Goal: a snapshot, the feed and a restore agree at a size that fills thousands of blocks and the
// value files. Method: one feed runs while three nodes are killed, and while the cluster grows to
// six. Each moment is read only after those faults, from histories that were recovered and moved.

const KEYS = scaled(10_000, 100_000)
const KEYS_PER_BATCH = 500
const BATCHES = KEYS / KEYS_PER_BATCH
const VALUE_BYTES = { small: 100, large: 100_000 }
const TIMEOUT_MS = 120_000
const NODES_MAX = 6

interface Fixture {
  readonly cluster: ProcessCluster
  readonly writer: KeyMesh
  readonly load: HistoryLoad
  readonly audit: HistoryAudit
}

test('a snapshot equals the feed and a restore after kills and moves', {
  timeout: 600_000
}, async () => {
  await using sandbox = new NodeSandbox()
  const ports = await freePorts(2 * NODES_MAX)
  const portsOf = (i: number) => ({ p2p: ports[i] ?? 0, redis: ports[NODES_MAX + i] ?? 0 })
  const environment = { KEYMESH_TIMEOUT: `${TIMEOUT_MS}ms` }
  const cluster = await sandbox.cluster({ partitions: 8, portsOf, environment }).start()
  await cluster.run('cluster', 'set', 'history', '1h')
  await using writer = await connect({ seeds: cluster.seeds, timeout: TIMEOUT_MS })
  await using reader = await connect({ seeds: cluster.seeds, timeout: TIMEOUT_MS })
  const redis = new RedisConnection(() => range(3).map((i) => `127.0.0.1:${portsOf(i).redis}`), '')
  onTestFinished(() => redis.close())
  const evaluate = (script: string, keys: readonly string[]) => redis.evaluate(script, keys, [])
  const load = new HistoryLoad(writer, { fileBytes: 300_000, pauseMs: 200, evaluate })
  const audit = new HistoryAudit(reader, load)
  await Promise.all([audit.feed.run(), run({ cluster, writer, load, audit })])
  expect(audit.feed.events).toBeGreaterThan(KEYS)
  expect(audit.compared.keys).toBeGreaterThan(2 * KEYS)
  expect(Object.entries(audit.compared).filter(([, count]) => count === 0)).toEqual([])
  expect(cluster.nodes.flatMap(({ log }) => log.match(/.*damaged.*/g) ?? [])).toEqual([])
})

async function run(fixture: Fixture): Promise<void> {
  const { cluster, writer, load, audit } = fixture
  await audit.feed.moment()
  await load.prepare()
  await writeBatches(writer, range(BATCHES))

  const onThree = await underLoad(fixture, 0, async () => {
    await crash(cluster, [0])
    await crash(cluster, [0, 1, 2])
  })
  const beforeUndo = await audit.catchUp()
  await restore(fixture, onThree)

  await underLoad(fixture, 1, async () => {
    while (cluster.nodes.length < NODES_MAX) await cluster.add()
    const moves = async () => (await cluster.status(0)).moves.running
    await expect.poll(moves, { timeout: TIMEOUT_MS }).toBeGreaterThan(0)
    await crash(cluster, [1])
    await expect
      .poll(() => hasGrown(cluster), { timeout: 2 * TIMEOUT_MS, interval: 500 })
      .toBe(true)
  })

  const acrossLogs = await underLoad(fixture, 2, () => crash(cluster, [2, 4]))
  await restore(fixture, acrossLogs)
  await restore(fixture, await audit.checkSnapshot(beforeUndo))
  audit.feed.stop()
}

/** Takes a moment amid writes, and checks it after `faults`. Each round changes other keys. */
async function underLoad(
  { writer, load, audit }: Fixture,
  round: number,
  faults: () => Promise<void>
): Promise<AuditedMoment> {
  const tenth = (offset: number): number[] =>
    range(BATCHES / 10).map((i) => 10 * i + 3 * round + offset)
  const check = async (): Promise<AuditedMoment> => {
    await writeBatches(writer, tenth(0))
    const moment = await audit.feed.moment()
    await Promise.all([
      faults(),
      writeBatches(writer, tenth(1)),
      writeBatches(writer, tenth(2), 'delete')
    ])
    await audit.checkPresent()
    return await audit.checkSnapshot(moment)
  }
  const [moment] = await Promise.all([check().finally(() => load.stop()), load.run()])
  return moment
}

async function restore({ cluster, audit }: Fixture, moment: AuditedMoment): Promise<void> {
  const command = ['restore', '--at', moment.cursor, '--yes']
  await audit.checkRestore(moment, () => cluster.run(...command, '--prefix', LIVE))
  await cluster.run(...command, '--database', '0')
  await audit.checkRedis(moment)
}

async function writeBatches(
  client: KeyMesh,
  batches: readonly number[],
  action: 'put' | 'delete' = 'put'
): Promise<void> {
  const kv = rawOf(client).namespace(`${LIVE}bulk/`)
  for (const batch of batches) {
    const writes = range(KEYS_PER_BATCH).map((i) => {
      const key = `${batch}/${i}`
      if (action === 'delete') return { delete: key }
      return { put: key, value: randomBytes(i === 0 ? VALUE_BYTES.large : VALUE_BYTES.small) }
    })
    await kv.batch(writes)
  }
}

async function crash(cluster: ProcessCluster, nodes: readonly number[]): Promise<void> {
  await Promise.all(nodes.map((node) => cluster.kill(node)))
  await cluster.restartExited()
}

async function hasGrown(cluster: ProcessCluster): Promise<boolean> {
  const status = await cluster.status(0)
  return status.nodes.length === NODES_MAX && isSettled(status) && countSets(status) > 1
}
