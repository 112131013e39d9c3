import { expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { MEASURE_MS } from '../../../src/base/protocol/timing.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { longTest } from '../../long-test.ts'
import { type Program, runProgram } from '../../support/simulation/program.ts'
import { limitStore } from '../faults/disk-space.ts'
import { SMALL_DISK_LIMITS } from '../faults/small-disks.ts'
import { statusAt } from '../health/fixture.ts'

// Goal: a rebuild that cannot fit is not started, so that it costs no writes.

const ROOM_BYTES = 10_000
const SHAPE = { logs: 1, limits: SMALL_DISK_LIMITS, moves: { replaceAfterMs: 2_000 } }

const sentBytes = ({ cluster }: Program): number =>
  cluster.nodes.reduce(
    (sum, { server }) => sum + (server?.services.snapshots.counts.sentBytes ?? 0),
    0
  )
const isInMap = ({ cluster }: Program, { name }: SimulatedNode): boolean =>
  cluster.nodes[0]?.server?.membership.map?.placements.some(({ members }) =>
    members.some(({ node }) => node === name)
  ) === true

/** Stores 100 kB in each of the four partitions, and returns the nodes. */
async function fill({ clients: [kv], runtime, cluster }: Program): Promise<SimulatedNode[]> {
  const random = seededRandom('values')
  for (let i = 0; i < 200; i++)
    await kv.put(`${i}`, Buffer.from(random.bytes(1_500)).toString('base64'))
  await runtime.sleep(MEASURE_MS + 3_000)
  return [...cluster.nodes]
}

test('a rebuild waits for room, and the status says how much is missing', async () => {
  await runProgram('no room', { ...SHAPE, nodes: 4 }, async (program) => {
    const { clients, cluster, runtime } = program
    const nodes = await fill(program)
    const lost = nodes.pop() as SimulatedNode
    const restores = nodes.map((node) =>
      limitStore(node, SMALL_DISK_LIMITS.diskLowBytes + ROOM_BYTES)
    )
    lost.kill()
    await runtime.sleep(4_000)
    for (let i = 0; i < 100; i++) {
      await clients[0].put('small', i)
      await runtime.sleep(100)
    }
    // Only the system group is copied.
    expect(sentBytes(program)).toBeLessThan(ROOM_BYTES / 2)
    const reasons = statusAt(cluster, 1).delays?.map(({ reason }) => reason)
    expect(reasons).toContainEqual(
      expect.stringMatching(/because node node\d needs \d+(\.\d)? KiB more disk space for its new/)
    )
    for (const restore of restores) restore()
    while (isInMap(program, lost)) await runtime.sleep(500)
  })
})

longTest('a node with room takes the replicas that would not fit on another', async () => {
  await runProgram('substitute', { ...SHAPE, nodes: 5 }, async (program) => {
    const nodes = await fill(program)
    const [lost, small] = [nodes.pop(), nodes.pop()] as [SimulatedNode, SimulatedNode]
    limitStore(small, SMALL_DISK_LIMITS.diskLowBytes + ROOM_BYTES)
    lost.kill()
    for (let ms = 0; ms < 30_000 && isInMap(program, lost); ms += 10) {
      await program.runtime.sleep(10)
      expect(small.store.space().freeBytes).toBeGreaterThan(SMALL_DISK_LIMITS.diskLowBytes)
    }
    expect(isInMap(program, lost)).toBe(false)
  })
})
