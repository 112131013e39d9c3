import { randomBytes } from 'node:crypto'
import { mkdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { expect, type TestContext, test } from 'vitest'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import { bytes, connect } from '../../../src/client/index.ts'
import { parseMetrics, total } from '../../support/http/metrics-parser.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { SmallDisk } from '../node/small-disk.ts'

// Goal: real nodes catch up, and replace a lost node, on disks with little free space.

const MIB = 2 ** 20
const DISK_MIB = 256
const POLL = { timeout: 90_000, interval: 200 }
const WRITERS = 8

/** Starts a cluster in which each node has a small disk of its own. */
async function start({ skip, onTestFinished }: TestContext, nodes: number) {
  const sandbox = new NodeSandbox()
  const disks: SmallDisk[] = []
  onTestFinished(async ({ task }) => {
    if (task.result?.state === 'fail') console.error(cluster.nodes[2]?.log)
    await sandbox[Symbol.asyncDispose]()
    for (const disk of disks) disk[Symbol.dispose]()
  })
  const cluster = sandbox.cluster({ nodes, partitions: 16 })
  for (let i = 0; i < nodes; i++) {
    const disk = SmallDisk.open(DISK_MIB)
    if (typeof disk === 'string') return skip(disk)
    disks.push(disk)
    mkdirSync(join(disk.directory, 'node'))
    symlinkSync(join(disk.directory, 'node'), cluster.directoryOf(i))
  }
  return { cluster: await cluster.start(), disk: disks[2] as SmallDisk }
}

async function metric({ urls }: ProcessCluster, node: number, name: string): Promise<number> {
  return total(parseMetrics(await (await fetch(`${urls[node]}/metrics`)).text()), name)
}

async function expectThreeLiveReplicas(cluster: ProcessCluster, lost?: string): Promise<void> {
  const countShort = async (): Promise<number> =>
    (await cluster.status(0)).partitions.filter(
      ({ liveReplicas, replicas }) => liveReplicas < 3 || replicas.some(({ node }) => node === lost)
    ).length
  await expect.poll(countShort, POLL).toBe(0)
}

test.for([
  { name: 'with values in files', nodes: 3, valueBytes: 200_000, crashes: false },
  { name: 'with values in LevelDB', nodes: 3, valueBytes: 12_000, crashes: false },
  { name: 'on six nodes, with a crash', nodes: 6, valueBytes: 200_000, crashes: true }
])(
  'a disk that is 70% full catches up $name',
  { timeout: 300_000 },
  async ({ nodes, valueBytes, crashes }, context) => {
    const { cluster, disk } = await start(context, nodes)
    await using kv = await connect({ seeds: cluster.seeds, codec: bytes, timeout: 60_000 })
    const write = async (mebibytesPerNode: number, keyOf: (i: number) => string): Promise<void> => {
      let left = Math.ceil((mebibytesPerNode * MIB * nodes) / 3 / valueBytes)
      const writer = async (): Promise<void> => {
        while (left > 0) await kv.put(keyOf(left--), randomBytes(valueBytes))
      }
      await Promise.all(Array.from({ length: WRITERS }, writer))
    }
    await write(140, (i) => `k${i}`)
    await cluster.kill(2)
    disk.fill(disk.freeBytes - 0.3 * DISK_MIB * MIB)
    await write(40, (i) => `k${i % 32}`)
    await cluster.restart(2)
    await expect.poll(() => cluster.nodes[2]?.log, POLL).toContain('replica discarded')
    if (crashes) {
      await cluster.kill(2)
      await cluster.restart(2)
    }
    const lagging = async (): Promise<number> => {
      await kv.put('meanwhile', randomBytes(100))
      return await metric(cluster, 2, 'keymesh_groups_lagging')
    }
    await expect.poll(lagging, POLL).toBe(0)
    await expectThreeLiveReplicas(cluster)
    expect(await metric(cluster, 2, 'keymesh_snapshot_bytes_total')).toBeLessThan(1.25 * 140 * MIB)
  }
)

test.for(['sets', 'partitions'])(
  'one of six nodes is removed while another is low, with %s',
  { timeout: 300_000 },
  async (placement, context) => {
    const { cluster, disk } = await start(context, 6)
    await cluster.run('cluster', 'set', 'placement', placement, '--wait')
    disk.fill(disk.freeBytes - 30 * MIB)
    await expect.poll(() => metric(cluster, 2, 'keymesh_disk_level'), POLL).toBe(1)
    await cluster.kill(5)
    await cluster.run('cluster', 'remove', cluster.ids[5] as string, '--wait')
    const members = async () =>
      (await cluster.status(0)).nodes.filter(({ state }) => state !== 'removed')
    await expect.poll(members, POLL).toHaveLength(5)
    await expectThreeLiveReplicas(cluster, cluster.ids[5])
  }
)
